/** Matches the ID of a volume, which is part of the names of its directories and containers. */
export const VOLUME_ID = /^v[a-z0-9]{9}$/;
