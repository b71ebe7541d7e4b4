/**
 * Messages about imports. POST /v1/imports/volumes takes a `VolumeImportRequest`, and answers with `BegunImport`. POST
 * /v1/imports/projects takes a `ProjectImportRequest`, and answers with `BegunProjectImport`.
 */
export type {
  BegunImport,
  BegunProjectImport,
  ProjectImportRequest,
  VolumeImportRequest,
} from '../../services/imports/imports.js';
