/** Adds single routes that take and return JSON. The files in routes/ use these functions. */
import express, { type Express, type Request } from 'express';
import { z } from 'zod';
import { AppError } from '../errors.js';
import { quote } from '../lib/text.js';

/** Parses any body as JSON, whatever its Content-Type. */
const jsonBody = express.json({ limit: 64 * 1024, type: () => true });
const largeJsonBody = express.json({ limit: 4 * 2 ** 20, type: () => true });

/** Adds a GET route that answers with the result of `read`. */
export function get(app: Express, path: string, read: (request: Request) => unknown): void {
  app.get(path, async (request, response) => {
    response.json(await read(request));
  });
}

/** Adds a POST route that answers with the result of `act`. A wrong body fails with an error that names each wrong field. */
export function post<Body>(
  app: Express,
  path: string,
  shape: z.ZodType<Body>,
  act: (body: Body, request: Request) => Promise<object>,
): void {
  app.post(path, jsonBody, async (request, response) => {
    response.json(await act(bodyOf(request, shape), request));
  });
}

/** Like `post`, for a body that contains files. */
export function postFiles<Body>(
  app: Express,
  path: string,
  shape: z.ZodType<Body>,
  act: (body: Body) => Promise<object>,
): void {
  app.post(path, largeJsonBody, async (request, response) => {
    response.json(await act(bodyOf(request, shape)));
  });
}

function bodyOf<Body>(request: Request, shape: z.ZodType<Body>): Body {
  const parsed = shape.safeParse((request.body as unknown) ?? {});
  if (parsed.success) return parsed.data;
  throw new AppError('invalid_argument', `invalid request: ${z.prettifyError(parsed.error)}`);
}

/**
 * Checks the parameters in the query of a request, and returns them.
 * @throws AppError `invalid_argument` for an unknown parameter, and for one that is given twice
 */
export function parametersOf<Name extends string>(
  query: Readonly<Record<string, unknown>>,
  allowed: readonly Name[],
): Partial<Record<Name, string>> {
  const usage =
    allowed.length === 0
      ? 'this request takes no parameters'
      : `this request takes ${allowed.join(', ')}, each at most once`;
  for (const [name, value] of Object.entries(query)) {
    if (!allowed.some((known) => known === name))
      throw new AppError('invalid_argument', `unknown parameter ${quote(name)}: ${usage}`);
    if (typeof value !== 'string')
      throw new AppError('invalid_argument', `${name} is given more than once: ${usage}`);
  }
  // The loop has checked all names and values.
  return query as Partial<Record<Name, string>>;
}
