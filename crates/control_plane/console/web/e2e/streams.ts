// Opens a stream over each protocol, and reports how it ends.
import { once } from 'node:events';
import { connect } from 'node:http2';
import { get } from 'node:https';

export interface Stream {
  /** `complete`, `aborted`, a gRPC status or a WebSocket close code. Absent while it is open. */
  end?: string | number;
}

export class Streams {
  readonly #url: string;
  readonly #ca: Buffer;
  readonly #headers: Record<string, string>;

  constructor(url: string, ca: Buffer, headers: Record<string, string>) {
    [this.#url, this.#ca, this.#headers] = [url, ca, headers];
  }

  async http1(path: string): Promise<Stream> {
    const [response] = await once(get(this.#url + path, { ca: this.#ca, headers: this.#headers }), 'response');
    if (response.statusCode !== 200) throw new Error(`${path}: ${response.statusCode}`);
    const stream: Stream = {};
    response.resume().on('close', () => (stream.end = response.complete ? 'complete' : 'aborted'));
    return stream;
  }

  /** With a protobuf `message` of less than 256 bytes, it is a gRPC call. */
  async http2(path: string, message?: number[]): Promise<Stream> {
    const connection = connect(this.#url, { ca: this.#ca }).on('error', () => undefined);
    const grpc = message && { ':method': 'POST', 'content-type': 'application/grpc' };
    const request = connection.request({ ':path': path, ...grpc, ...this.#headers });
    if (message) request.end(Buffer.from([0, 0, 0, 0, message.length, ...message]));
    const [head] = await once(request, 'response');
    if (head[':status'] !== 200 || head['grpc-status']) throw new Error(`${path}: ${JSON.stringify(head)}`);
    const stream: Stream = {};
    request.on('trailers', (trailers) => (stream.end = Number(trailers['grpc-status'])));
    request.on('error', () => (stream.end = 'aborted'));
    request.resume().on('close', () => {
      stream.end ??= 'complete';
      connection.close();
    });
    return stream;
  }

  websocket(path: string): Promise<Stream> {
    const handshake = { 'sec-websocket-version': '13', 'sec-websocket-key': btoa('0123456789abcdef') };
    const headers = { connection: 'Upgrade', upgrade: 'websocket', ...handshake, ...this.#headers };
    return new Promise((resolve, reject) => {
      const request = get(this.#url + path, { ca: this.#ca, headers });
      request.on('response', (response) => reject(new Error(`${path}: ${response.statusCode}`)));
      request.on('upgrade', (_, socket) => {
        const stream: Stream = {};
        socket.on('data', (data: Buffer) => {
          if (data[0] !== 0x88) return;
          stream.end = data.readUInt16BE(2);
          socket.destroy();
        });
        socket.on('error', () => undefined).on('close', () => (stream.end ??= 'aborted'));
        resolve(stream);
      });
    });
  }
}
