/** The command and the plugin both need it. */
export function trialNameOf(project: string, id: string): string {
  return `${project.slice(0, 80)}-trial-${id.slice(0, 4)}`;
}
