/** The signals of containers, as Docker writes them. */
import { constants } from 'node:os';

/** The first real-time signal, as numbered by the C library on Linux. */
const SIGRTMIN = 34;

/** Reads `15`, `TERM`, `SIGTERM` and `SIGRTMIN+3`; null if the text is not a signal. */
export function signalNumber(text: string): number | null {
  if (/^\d{1,2}$/.test(text)) return Number(text);
  const [, name = '', plus = ''] =
    /^(?:SIG)?([A-Z][A-Z0-9]*)(?:\+(\d{1,2}))?$/.exec(text.toUpperCase()) ?? [];
  if (name === 'RTMIN') return SIGRTMIN + Number(plus);
  const known: Readonly<Record<string, number>> = constants.signals;
  return known[`SIG${name}`] ?? null;
}
