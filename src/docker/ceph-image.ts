/** The optional image with Ceph's client. The plugin contains only its name; the host keeps its archive (lib/ceph-client.ts). */
import { readFile } from 'node:fs/promises';
import path from 'node:path';
import type Docker from 'dockerode';
import { AppError } from '../errors.js';
import { cephClientDirectory, INSTALL_CEPH_CLIENT } from '../lib/ceph-client.js';
import { exists, unlessMissing } from '../lib/files.js';
import { OwnImage, readPackedImage } from './own-image.js';

/** Which client belongs to this version of the plugin. */
export interface CephImageLocation {
  /** Name of the image. */
  readonly reference: string;
  /** Where the plugin sees its files, if the host has them. */
  readonly directory: string;
}

/**
 * Reads which client belongs to the plugin in this directory; null if it names none.
 * @param view converts a path on the host to the path in the plugin
 */
export async function locateCephImage(
  appDirectory: string,
  view: (hostPath: string) => string,
): Promise<CephImageLocation | null> {
  const reference = (await unlessMissing(readFile(path.join(appDirectory, 'ceph-image'), 'utf8')))?.trim();
  return reference === undefined ? null : { reference, directory: view(cephClientDirectory(reference)) };
}

/** Finds the client, also if it was installed after the plugin has started. */
export class CephImage {
  readonly #docker: Docker;
  readonly #location: CephImageLocation | null;
  #image: OwnImage | null = null;

  constructor(docker: Docker, location: CephImageLocation | null) {
    this.#docker = docker;
    this.#location = location;
  }

  /** Name of the image that belongs to this version of the plugin. */
  get reference(): string {
    return this.#location?.reference ?? '';
  }

  /** True if this host has the archive. Does not ask the engine. */
  async isInstalled(): Promise<boolean> {
    return this.#location !== null && exists(path.join(this.#location.directory, 'image.json'));
  }

  /**
   * Returns the image, which the engine may still have to import.
   * @throws `unavailable` with the remedy if this host does not have the archive
   */
  async require(): Promise<OwnImage> {
    if (this.#location === null || !(await this.isInstalled()))
      throw new AppError('unavailable', `this host has no Ceph client: ${INSTALL_CEPH_CLIENT}`);
    const packed = await readPackedImage(this.#location.directory);
    // Two builds with the same name differ if Debian's packages have changed between them.
    if (this.#image?.layer !== packed.layer) this.#image = new OwnImage(this.#docker, packed);
    return this.#image;
  }
}
