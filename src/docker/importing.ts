/**
 * This is separate from own-image.ts, because the plugin needs it before it listens, and Docker's client is
 * slow to load.
 */

/** Why containers of the plugin cannot start during the import. */
export const IMPORTING =
  'Docker is still importing the image for the containers of the plugin, as after an installation, an upgrade or a prune: try again in a minute';
