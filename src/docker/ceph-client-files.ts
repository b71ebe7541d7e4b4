/**
 * Where a host keeps the optional Ceph client. `install.sh` puts it there, and the plugin imports it from
 * there.
 */

/** Has a directory for each version of the client, with image.json and image.tar.gz. */
export const CEPH_CLIENTS = '/var/lib/openebs/ceph-client';

/** Returns the directory of the client whose image has this name. */
export function cephClientDirectory(reference: string): string {
  return `${CEPH_CLIENTS}/${reference.slice(reference.lastIndexOf(':') + 1)}`;
}

/** What to do on a host without the client. */
export const INSTALL_CEPH_CLIENT =
  'put the file openebs-ceph-VERSION-linux-ARCH.image of this release beside the unpacked folder, and run install.sh again on that host';
