// The OIDs of the types that the grid, the charts and the downloads treat specially.

export const BOOLEAN = 16;
/** int2, int4, oid, float4 and float8: a JavaScript number holds each of their values. */
export const SMALL_NUMBERS = new Set([21, 23, 26, 700, 701]);
/** Those, and int8 and numeric. */
export const NUMBERS = new Set([...SMALL_NUMBERS, 20, 1700]);
/** date, timestamp and timestamptz. */
export const TIMES = new Set([1082, 1114, 1184]);

/** Matches the text of a finite number. */
export const FINITE_NUMBER = /^-?\d+(\.\d+)?(e[+-]?\d+)?$/i;
