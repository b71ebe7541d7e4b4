/** The codes of the findings of the core and of all services. */
import { type CodeEntry, coreCodes } from '../../src/lib/finding-codes.js';
import { loadServices } from '../../src/services/list.js';

const ofServices = await Promise.all((await loadServices()).flatMap((service) => service.codes?.() ?? []));

export const findingCodes = [coreCodes, ...ofServices.map(({ codes }) => codes)].flatMap((list) =>
  Object.entries<CodeEntry>(list),
);
