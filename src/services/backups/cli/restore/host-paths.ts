/**
 * The paths whose files the host itself runs or trusts. A restore writes none of them, whatever root answers.
 * The lists cannot be complete: they only limit the harm of a careless `--yes`. Pure.
 */

const SYSTEM = /^\/(bin|boot|dev|efi|etc|lib\w*|proc|run|sbin|sys|usr|var\/(lib|run|spool))(\/|$)/;
/** Applications keep their own directories in these, such as `/etc/gitlab` and `/var/lib/grafana`. */
const OF_APPLICATION = /^\/(?:etc|var\/lib|usr\/local\/(?:etc|share))\/([^/]+)\//;
const SYSTEM_NAMES = [
  /\.(d|conf|preload)$/,
  /^(cron|init|rc|sudo|ssh|systemd|pam|polkit|apparmor|selinux|dbus|udev|grub|kernel|bash|zsh|python|perl)/,
  /^(apt|dpkg|dnf|yum|rpm|apk|pacman|snapd|dkms|alternatives|needrestart|cloud|private)$/,
  /^(docker|containerd|openebs|default|security|skel|xdg|X11|profile|environment|passwd|shadow|group|fstab)$/,
  /^(network|netplan|NetworkManager|networkd-dispatcher|dhcp|ppp|pki|ca-certificates|hosts|modules)$/,
];

const IN_HOME = /\/(?:root|home\/[^/]+)\/(.*)$/s;
/** What a login or a user's tools run, relative to the home directory. */
const LOGIN_PATHS = [
  /^(bin|\.local\/(s?bin|lib))\//,
  // Such as `.profile`. A project may be directly in a home directory, with its `.env`.
  /^\.(?!env)[^/]*$/,
  /^\.(config|local|local\/share)\/([^/]*)$/,
  /^\.(bash|zsh|oh-my-|profile|vim|emacs|docker\/|kube\/|aws\/|cargo\/|nvm\/|pyenv\/)/,
  /^\.(config|local\/share)\/(systemd|autostart|environment\.d|git|fish|nvim|bash-completion|docker|containers)\//,
];
/** Other programs trust or run the files in these directories, wherever they are. */
const TRUSTED = /\/\.(ssh|git|gnupg)(\/|$)/;
/** To replace one of these would take the files of all users or all projects away. */
const HOLDS_OTHERS = /^\/(|(home|root|var|home\/[^/]+)\/)$/;

/**
 * @param target absolute. That of a directory ends with `/`
 * @param named a directory above it that the user has typed, and so trusts
 */
export function belongsToHost(target: string, named = '/'): boolean {
  return (isOfSystem(target) && !SYSTEM.test(named)) || belongsToLogin(target, named);
}

/** The part of `belongsToHost` that can lie in the directory of a project. */
export function belongsToLogin(target: string, named: string): boolean {
  const inHome = IN_HOME.exec(target)?.[1];
  return (
    (inHome !== undefined && LOGIN_PATHS.some((pattern) => pattern.test(inHome))) ||
    TRUSTED.test(target.slice(named.length - 1))
  );
}

export function holdsOthers(directory: string): boolean {
  return HOLDS_OTHERS.test(directory === '/' ? directory : `${directory}/`);
}

function isOfSystem(target: string): boolean {
  const name = OF_APPLICATION.exec(target)?.[1];
  return name === undefined ? SYSTEM.test(target) : SYSTEM_NAMES.some((pattern) => pattern.test(name));
}
