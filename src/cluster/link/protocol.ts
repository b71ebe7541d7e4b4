/**
 * What both sides of the link send: HTTP/1.1 over TLS 1.3, with one connection for each call. The answer to a
 * request is lines of JSON: any number of progress reports, and then the value or the error.
 */
import { z } from 'zod';
import { AppError, errorCodes } from '../../errors.js';
import { asObject, asText, parseJson } from '../../lib/json.js';
import { splitLines } from '../../lib/text.js';

/** The path of a route is this, followed by its name. */
export const ROUTE_PREFIX = '/v1/host/';
/** Header with the node ID of the host that a call is for: another host may have its address now. */
export const FOR_NODE = 'openebs-node';
/** Header with the node ID of the caller. */
export const FROM_NODE = 'openebs-from';
/** Header with the input of a stream or a tunnel, in Base64. A request has its input in the body. */
export const INPUT = 'openebs-input';
/** Limit for the input and the output of a request. */
export const MAX_VALUE_BYTES = 2 ** 20;

/** Encodes an input or an output, which may be undefined. */
export function encodeValue(value: unknown): string {
  return JSON.stringify({ value });
}

/** Reverses `encodeValue`. Returns undefined for any other text. */
export function decodeValue(text: string): unknown {
  return asObject(parseJson(text))['value'];
}

/** Encodes an error as the body of an answer. */
export function encodeError({ code, message }: AppError): string {
  return JSON.stringify({ error: { code, message } });
}

/** Reverses `encodeError`. For any other text, the error names the HTTP status. */
export function decodeError(text: string, status: number | undefined): AppError {
  const { code, message } = asObject(asObject(parseJson(text))['error']);
  // Another host must not add lines to the output of a command.
  const lines = splitLines(asText(message));
  return new AppError(
    errorCodes.find((known) => known === code) ?? 'unavailable',
    lines.map((line) => line.trim()).join(' ') || `it answered with HTTP status ${String(status)}`,
  );
}

const progressShape = z.object({ progress: z.tuple([z.number().nonnegative(), z.number().nonnegative()]) });

export function encodeProgress(doneBytes: number, totalBytes: number): string {
  return `${JSON.stringify({ progress: [doneBytes, totalBytes] })}\n`;
}

/** Reverses `encodeProgress`. Returns undefined for any other text. */
export function decodeProgress(line: string): [doneBytes: number, totalBytes: number] | undefined {
  return line.startsWith('{"progress":')
    ? progressShape.safeParse(parseJson(line)).data?.progress
    : undefined;
}

/** True for the result of `encodeError`. */
export function isEncodedError(line: string): boolean {
  return line.startsWith('{"error":');
}
