// Makes text from the cluster safe to read. Svelte already keeps it from becoming markup.

// C0 and C1 controls except tab and newline, and the characters that reorder or break a line.
// eslint-disable-next-line no-control-regex
const CONTROL = /[\x00-\x08\x0b-\x1f\x7f-\x9f\u061c\u200e\u200f\u2028-\u202e\u2066-\u2069]/g;

/** Replaces control characters with visible symbols, such as ␛ or <U+202E>. */
export function printable(text: string): string {
  return text.replace(CONTROL, (character) => {
    const code = character.charCodeAt(0);
    if (code < 0x20) return String.fromCharCode(0x2400 + code);
    return code === 0x7f ? '␡' : `<U+${code.toString(16).toUpperCase().padStart(4, '0')}>`;
  });
}

/** Quotes a word for a POSIX shell, if it needs it. */
export function shellWord(word: string): string {
  return /^[\w@%+=:,./-]+$/.test(word) ? word : `'${word.replaceAll("'", `'\\''`)}'`;
}

/** Starts a line with a capital letter, unless its first word is a name such as `my-job` or `ghcr.io/x`. */
export function sentence(text: string): string {
  return text.replace(/^[a-z](?=[a-z]*(?:[ ,:]|$))/, (letter) => letter.toUpperCase());
}

/** A Pod's name without that of its Job. */
export function shortPodName(pod: string, job: string): string {
  return pod.startsWith(`${job}-`) ? pod.slice(job.length + 1) : pod;
}
