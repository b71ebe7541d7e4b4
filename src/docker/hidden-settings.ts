/**
 * Adds two settings to the inspection of a container that only Docker's own file has. An inspection does not
 * say whether the user has chosen a MAC address, except in the main network, nor which image a reference
 * meant when the engine mounted it.
 */
import { asObject, asText, type JsonObject } from '../lib/json.js';
import type { Container, Endpoint, Mount } from './shapes.js';

/** False if the inspection is complete, so that nobody has to read the file. */
export function mayHideSettings({ Mounts, NetworkSettings }: Container): boolean {
  return Object.keys(NetworkSettings.Networks).length > 1 || Mounts.some(({ Type }) => Type === 'image');
}

/** @param file the content of Docker's file for the container */
export function withHiddenSettings(inspected: Container, file: JsonObject): Container {
  const endpoints = asObject(asObject(file['NetworkSettings'])['Networks']);
  const Networks = Object.fromEntries(
    Object.entries(inspected.NetworkSettings.Networks).map(([name, endpoint]) => [
      name,
      { ...endpoint, DesiredMacAddress: asObject(endpoints[name])['DesiredMacAddress'] },
    ]),
  );
  const sourceOf = ({ Destination }: Mount) =>
    asObject(asObject(asObject(file['MountPoints'])[Destination])['Spec'])['Source'];
  const Mounts = inspected.Mounts.map((mount) =>
    mount.Type === 'image' ? { ...mount, ImageID: sourceOf(mount) } : mount,
  );
  return { ...inspected, Mounts, NetworkSettings: { ...inspected.NetworkSettings, Networks } };
}

/** Empty if the engine assigns the address. */
export function chosenMacAddressOf(endpoint: Endpoint): string {
  return asText(endpoint['DesiredMacAddress']);
}

/** Empty unless it is a mount of an image. */
export function mountedImageIdOf(mount: Mount): string {
  return asText(mount['ImageID']);
}
