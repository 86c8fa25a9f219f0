// Keys and values are bytes. Here they are strings with one character for each byte, which sort as the server sorts.

/** @typedef {string} Bytes */

const strictDecoder = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });
const encoder = new TextEncoder();

/** One well-formed UTF-8 sequence of several bytes, or else one byte that is not ASCII. */
const NOT_ASCII = new RegExp(
  "[\xc2-\xdf][\x80-\xbf]|(?:\xe0[\xa0-\xbf]|[\xe1-\xec\xee\xef][\x80-\xbf]|\xed[\x80-\x9f])[\x80-\xbf]|" +
    "(?:\xf0[\x90-\xbf]|[\xf1-\xf3][\x80-\xbf]|\xf4[\x80-\x8f])[\x80-\xbf]{2}|[\x80-\xff]",
  "g",
);

/** Characters that are invisible, or that reorder the text around them. */
const UNPRINTABLE = /[\p{Cc}\p{Cf}\p{Zl}\p{Zp}]/gu;

/** A space at either end, any other kind of space, and characters that are drawn as nothing. */
const UNSEEN_BLANK = /^ | $|[^\S ]|\p{Default_Ignorable_Code_Point}/gu;

/** @type {(base64: string | undefined) => Bytes} */
export const fromBase64 = (base64) => atob(base64 ?? "");

/** @type {(bytes: Bytes) => string} */
export const toBase64 = (bytes) => btoa(bytes);

/** @type {(byte: string) => string} */
export const hexByte = (byte) => byte.charCodeAt(0).toString(16).padStart(2, "0");

/** @param {Bytes} bytes */
export function toArray(bytes) {
  const array = new Uint8Array(bytes.length);
  for (let i = 0; i < bytes.length; i++) array[i] = bytes.charCodeAt(i);
  return array;
}

/** @type {(text: string) => Bytes} */
export function fromText(text) {
  const array = encoder.encode(text);
  let bytes = "";
  for (let i = 0; i < array.length; i += 8192) bytes += String.fromCharCode(...array.subarray(i, i + 8192));
  return bytes;
}

/**
 * The text, or null if the bytes are not UTF-8.
 * @param {Bytes} bytes
 */
export function toText(bytes) {
  try {
    return strictDecoder.decode(toArray(bytes));
  } catch {
    return null;
  }
}

/** @param {string} character */
function escapeCharacter(character) {
  const code = character.codePointAt(0) ?? 0;
  return code < 0x80 ? `\\x${hexByte(character)}` : `\\u{${code.toString(16)}}`;
}

/**
 * Text with its unprintable characters escaped. Line feeds and tabs stay.
 * @param {string} text
 */
export const visible = (text) => text.replace(UNPRINTABLE, (c) => (c === "\n" || c === "\t" ? c : escapeCharacter(c)));

/**
 * A name on one line, with all unprintable characters escaped.
 * @param {string} text
 */
export const label = (text) => text.replace(UNPRINTABLE, escapeCharacter);

/**
 * The name of a user or role. Blanks that would make it look like another name are escaped too.
 * @param {string} name
 */
export const showName = (name) => label(name).replace(UNSEEN_BLANK, escapeCharacter);

/**
 * Bytes as UTF-8 text, with `\xNN` for each byte that is not part of a character.
 * @param {Bytes} bytes
 */
export const lossyText = (bytes) => bytes.replace(NOT_ASCII, (found) => toText(found) ?? `\\x${hexByte(found)}`);

/**
 * A key on one line. `parseKey` reverses it.
 * @param {Bytes} key
 */
export const showKey = (key) => label(lossyText(key.replaceAll("\\", "\\\\")));

/**
 * A key as lists show it: with the escapes of `showName`, and without the middle of a long key.
 * @param {Bytes} key
 */
export const shortKey = (key) =>
  showName(key.length > 240 ? `${showKey(key.slice(0, 160))}…${showKey(key.slice(-60))}` : showKey(key));

/**
 * Reads a typed key, with the escapes `\xNN`, `\u{N}` and `\\`. Any other backslash stands for itself.
 * @type {(text: string) => Bytes}
 */
export const parseKey = (text) =>
  fromText(text).replace(/\\(?:x([0-9a-fA-F]{2})|u\{((?:10|[0-9a-fA-F])?[0-9a-fA-F]{1,4})\}|\\)/g, (_, byte, code) => {
    if (byte) return String.fromCharCode(parseInt(byte, 16));
    return code ? fromText(String.fromCodePoint(parseInt(code, 16))) : "\\";
  });

/** @param {Bytes} bytes */
export const toHex = (bytes) => bytes.replace(/[^]/g, (byte, at) => hexByte(byte) + (at % 16 === 15 ? "\n" : " "));

/**
 * The bytes of hexadecimal digits, or null if the text is anything else. White space is ignored.
 * @param {string} text
 */
export function fromHex(text) {
  const digits = text.replace(/\s+/g, "");
  if (digits.length % 2 || /[^0-9a-f]/i.test(digits)) return null;
  return digits.replace(/../g, (pair) => String.fromCharCode(parseInt(pair, 16)));
}
