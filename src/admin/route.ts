/** How a route of the admin socket is declared. README.md says how to add one. */
import { z } from 'zod';

export type Method = 'GET' | 'POST' | 'DELETE';

/** One request of the admin socket. The command knows it only as a type: see contract.ts. */
export interface AdminRoute<
  RouteMethod extends Method = Method,
  Path extends string = string,
  Shape extends z.ZodType = z.ZodType,
  Output = unknown,
> {
  readonly method: RouteMethod;
  /**
   * A part such as `:name` is a field of the input. The other fields are the body of a POST, or the query.
   */
  readonly path: Path;
  readonly input: Shape;
  readonly isReadOnly?: true;
  readonly hasFiles?: true;
  /** The result is sent as JSON, and no result as `{}`. */
  handle(input: z.output<Shape>): Output;
}

interface Declaration<Shape extends z.ZodType, Output> {
  /** By default, the route takes no input. */
  readonly input?: Shape;
  readonly handle: (input: z.output<Shape>) => Output;
}

interface GetDeclaration<Shape extends z.ZodType, Output> extends Declaration<Shape, Output> {
  /**
   * The read-only socket serves the route too, to the users of Docker's socket. It must change nothing, and
   * must not answer with a secret or with the content of a file. Its path must have no part such as `:name`.
   * All other routes need root.
   */
  readonly isReadOnly?: true;
}

interface PostDeclaration<Shape extends z.ZodType, Output> extends Declaration<Shape, Output> {
  /** The body contains files, so it may be large. */
  readonly hasFiles?: true;
}

/** The result of a handler whose answer is not JSON. */
export class TextAnswer {
  readonly contentType: string;
  readonly text: string;

  constructor(contentType: string, text: string) {
    this.contentType = contentType;
    this.text = text;
  }
}

const noInput = z.strictObject({});

/** Declares a GET route. Each field of its input is a text. */
export function get<Path extends string, Output, Shape extends z.ZodObject = typeof noInput>(
  path: Path,
  declaration: GetDeclaration<Shape, Output>,
): AdminRoute<'GET', Path, Shape, Output> {
  return routeOf('GET', path, declaration);
}

export function post<Path extends string, Output, Shape extends z.ZodType = typeof noInput>(
  path: Path,
  declaration: PostDeclaration<Shape, Output>,
): AdminRoute<'POST', Path, Shape, Output> {
  return routeOf('POST', path, declaration);
}

/** Declares a DELETE route. Each field of its input is a text. */
export function remove<Path extends string, Output, Shape extends z.ZodObject = typeof noInput>(
  path: Path,
  declaration: Declaration<Shape, Output>,
): AdminRoute<'DELETE', Path, Shape, Output> {
  return routeOf('DELETE', path, declaration);
}

function routeOf<RouteMethod extends Method, Path extends string, Shape extends z.ZodType, Output>(
  method: RouteMethod,
  path: Path,
  declaration: Declaration<Shape, Output>,
): AdminRoute<RouteMethod, Path, Shape, Output> {
  const input: z.ZodType = declaration.input ?? noInput;
  // The cast: without an input, `Shape` has its default.
  return { ...declaration, method, path, input: input as Shape };
}
