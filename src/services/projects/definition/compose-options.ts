/** Tells the driver which of its volumes Compose has created, and with which options. */
import { labelsOf, PROJECT_LABEL } from '../../../docker/container-labels.js';
import type { ProjectDeps } from '../deps.js';
import { volumesOf } from '../hosts/records.js';

/** Reads the stored definitions, and does not ask the engine. Null for an external volume. */
export async function findComposeOptions(
  { node, reports, store }: ProjectDeps,
  volume: string,
): Promise<Record<string, string> | null> {
  const projects = reports.known().filter((one) => one.node === node && volumesOf(one).includes(volume));
  for (const { name: project } of projects) {
    const saved = (await store.findDefinition(project))?.volumes.find(({ name }) => name === volume);
    if (saved && labelsOf(saved.spec)[PROJECT_LABEL] === project) return saved.spec.DriverOpts ?? {};
  }
  return null;
}
