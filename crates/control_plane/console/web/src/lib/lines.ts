// Splits a byte stream into lines.

export class LineSplitter {
  #decoder = new TextDecoder();
  #rest = '';

  /** Returns the lines that `chunk` completes. An unfinished line or character waits for the next chunk. */
  push(chunk: Uint8Array): string[] {
    const lines = this.#decoder.decode(chunk, { stream: true }).split('\n');
    lines[0] = this.#rest + lines[0];
    this.#rest = lines.pop() ?? '';
    return lines;
  }
}
