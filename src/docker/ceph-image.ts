/**
 * The optional image with Ceph's client. The plugin contains only its name. `install.sh` leaves its archive
 * on the host (docker/ceph-client-files.ts). A plugin from a registry also knows its checksum, and pulls it
 * from the same registry.
 */
import { readFile } from 'node:fs/promises';
import path from 'node:path';
import type Docker from 'dockerode';
import type { Ctx } from '../context.js';
import { AppError } from '../errors.js';
import { cephClientDirectory, INSTALL_CEPH_CLIENT } from './ceph-client-files.js';
import { exists, unlessMissing } from '../lib/files.js';
import { call, request } from './engine-call.js';
import { type ImageDescription, OwnImage, readImageDescription, readPackedImage } from './own-image.js';
import { parseInspection } from './shapes.js';

/** Which client belongs to this version of the plugin. */
export interface CephImageLocation {
  /** Name of the image. */
  readonly reference: string;
  /** Where the plugin sees its files, if the host has them. */
  readonly directory: string;
  /**
   * The image that was pushed together with this plugin (plugin/release/push.sh); null for a plugin from the
   * archive.
   */
  readonly published: ImageDescription | null;
  /** Returns the ID under which the engine knows this plugin. */
  readonly pluginId: () => Promise<string>;
}

/**
 * Reads which client belongs to the plugin in this directory; null if it names none.
 * @param view converts a path on the host to the path in the plugin
 */
export async function locateCephImage(
  appDirectory: string,
  view: (hostPath: string) => string,
  pluginId: CephImageLocation['pluginId'],
): Promise<CephImageLocation | null> {
  const reference = (await unlessMissing(readFile(path.join(appDirectory, 'ceph-image'), 'utf8')))?.trim();
  if (reference === undefined) return null;
  const published = await unlessMissing(readImageDescription(path.join(appDirectory, 'ceph-image.json')));
  return { reference, directory: view(cephClientDirectory(reference)), published, pluginId };
}

/**
 * Returns the name of the client image for a plugin from a registry: `HOST/NAME-ceph:CHECKSUM`. It does not
 * use the plugin's own tag, which can move, or be a digest.
 */
export function cephImageBeside(plugin: string, { layer }: Pick<ImageDescription, 'layer'>): string {
  const repository = plugin.replace(/@.*$/, '').replace(/:[^:/]*$/, '');
  return `${repository}-ceph:${layer.slice(0, 12)}`;
}

/** Finds the client, also if it was installed after the plugin has started. */
export class CephImage {
  readonly #docker: Docker;
  readonly #location: CephImageLocation | null;
  readonly #published: OwnImage | null = null;
  #packed: OwnImage | null = null;

  constructor(docker: Docker, location: CephImageLocation | null) {
    this.#docker = docker;
    this.#location = location;
    if (!location?.published) return;
    const { published, pluginId } = location;
    const findName = async (ctx: Ctx) =>
      cephImageBeside(await this.#origin(ctx, await pluginId()), published);
    this.#published = new OwnImage(docker, { ...published, findName });
  }

  /** Name of the image that belongs to this version of the plugin. */
  get reference(): string {
    return this.#location?.reference ?? '';
  }

  /** True if this host has the archive, or may pull the image. Asks neither the engine nor the registry. */
  async isOffered(): Promise<boolean> {
    return this.#published !== null || this.#hasArchive();
  }

  /**
   * Makes sure that this host can start the client without a registry.
   * @throws `unavailable` with the remedy
   */
  async prepare(ctx: Ctx): Promise<void> {
    if (!(await this.#hasArchive())) await (await this.require()).ensure(ctx);
  }

  /**
   * Returns the image, which the engine may still have to import or pull.
   * @throws `unavailable` with the remedy if it is not offered
   */
  async require(): Promise<OwnImage> {
    if (this.#location === null || !(await this.#hasArchive())) {
      if (this.#published !== null) return this.#published;
      throw new AppError('unavailable', `this host has no Ceph client: ${INSTALL_CEPH_CLIENT}`);
    }
    const packed = await readPackedImage(this.#location.directory);
    // Two builds with the same name differ if Debian's packages have changed between them.
    if (this.#packed?.layer !== packed.layer) this.#packed = new OwnImage(this.#docker, packed);
    return this.#packed;
  }

  async #hasArchive(): Promise<boolean> {
    return this.#location !== null && exists(path.join(this.#location.directory, 'image.json'));
  }

  /** Returns the name from which the plugin was installed or last upgraded. */
  #origin(ctx: Ctx, pluginId: string): Promise<string> {
    return call(
      ctx,
      'find the registry of the plugin',
      async (signal) =>
        parseInspection('plugins', await request(this.#docker, `/plugins/${pluginId}/json`, signal))
          .PluginReference,
    );
  }
}
