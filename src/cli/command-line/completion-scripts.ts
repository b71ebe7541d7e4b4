/** `completion` prints the script that connects a shell to completion.ts. */
import type { Run } from '../command.js';

/**
 * The script of `docker completion` asks plugins for candidates, but the older script that Debian ships does
 * not. So these scripts complete the words after `docker openebs`, and leave everything else to the script
 * that was loaded before.
 */
const bash = `# completion of "docker openebs" in bash:  source <(docker openebs completion bash)
declare -F _completion_loader >/dev/null && _completion_loader docker 2>/dev/null
__docker_openebs_found=$(complete -p docker 2>/dev/null | sed -n 's/.* -F \\([^ ]*\\) .*/\\1/p')
[ "$__docker_openebs_found" = __docker_openebs ] || __docker_openebs_before=$__docker_openebs_found
__docker_openebs() {
    local candidate
    if [ "\${COMP_WORDS[1]}" = openebs ] && [ "$COMP_CWORD" -ge 2 ]; then
        COMPREPLY=()
        while IFS=$'\\t' read -r candidate _; do
            case $candidate in
            :0) compopt -o default 2>/dev/null ;;
            :*) ;;
            *) COMPREPLY+=("$candidate") ;;
            esac
        done < <(docker openebs __complete "\${COMP_WORDS[@]:2:COMP_CWORD-1}" 2>/dev/null)
    elif [ -n "$__docker_openebs_before" ]; then
        "$__docker_openebs_before" "$@"
    fi
}
complete -F __docker_openebs docker
`;

const zsh = `# completion of "docker openebs" in zsh:  source <(docker openebs completion zsh)
__docker_openebs() {
    if [[ \${words[2]} == openebs ]] && (( CURRENT >= 3 )); then
        local -a found
        found=(\${(f)"$(docker openebs __complete "\${(@)words[3,CURRENT]}" 2>/dev/null)"})
        [[ \${found[-1]} == :0 ]] && _files && return
        found=(\${found:#:*})
        found=(\${found%%$'\\t'*})
        compadd -a found
    elif (( $+functions[_docker] )); then
        _docker "$@"
    else
        _default "$@"
    fi
}
compdef __docker_openebs docker
`;

export const scripts = { bash, zsh } as const;

export const printScript: Run<unknown, null> = ({ names: [shell] }) =>
  Promise.resolve({ document: null, text: shell === 'zsh' ? zsh : bash });
