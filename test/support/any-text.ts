import fc from 'fast-check';

const SURROGATES = { first: 0xd800, count: 0x800 };
const anyCharacter = fc
  .nat(0x10ffff - SURROGATES.count)
  .map((code) => String.fromCodePoint(code < SURROGATES.first ? code : code + SURROGATES.count));

/** Any Unicode text. For its unit `binary`, fast-check would build and keep a table of all characters. */
export function anyText(maxLength = 10): fc.Arbitrary<string> {
  return fc.oneof(
    fc.string({ unit: 'binary-ascii', maxLength }),
    fc.string({
      unit: fc.oneof(
        anyCharacter,
        fc.nat(0xff).map((code) => String.fromCodePoint(code)),
      ),
      maxLength,
    }),
  );
}
