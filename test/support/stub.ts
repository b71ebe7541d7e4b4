/**
 * Stands in for an object of which a test needs only some members. Unlike a cast, it lets TypeScript check
 * those that are given.
 */
export function stub<T extends object>(members: NoInfer<Partial<T>>): T {
  // The cast: the test must not reach another member. A call of one would throw.
  return members as T;
}
