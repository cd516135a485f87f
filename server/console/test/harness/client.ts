// A client of PostgreSQL's protocol, which acts beside the browser. It logs in by loopback trust.

import { type Socket, connect } from "node:net";

const PROTOCOL_VERSION = 196_608;

function int32(value: number): Buffer {
  const bytes = Buffer.alloc(4);
  bytes.writeInt32BE(value);
  return bytes;
}

function framed(...parts: Buffer[]): Buffer {
  const body = Buffer.concat(parts);
  return Buffer.concat([int32(body.length + 4), body]);
}

/** The values of a DataRow, separated by bars. */
function rowText(body: Buffer): string {
  const values = [];
  for (let at = 2; at < body.length;) {
    const length = Math.max(0, body.readInt32BE(at));
    values.push(body.toString("utf8", at + 4, (at += 4 + length)));
  }
  return values.join("|");
}

export class SqlClient {
  private readonly chunks: AsyncIterator<Buffer>;
  private unread = Buffer.alloc(0);

  private constructor(private readonly socket: Socket) {
    this.chunks = socket.on("error", () => undefined)[Symbol.asyncIterator]();
  }

  static async connect(port: number, database = "postgres"): Promise<SqlClient> {
    const client = new SqlClient(connect(port, "127.0.0.1"));
    const settings = `user\0postgres\0database\0${database}\0application_name\0checkout\0\0`;
    client.socket.write(framed(int32(PROTOCOL_VERSION), Buffer.from(settings)));
    await client.answer();
    return client;
  }

  /** The rows of all statements. An error is thrown with its SQLSTATE first. */
  run(sql: string): Promise<string[]> {
    this.socket.write(Buffer.concat([Buffer.from("Q"), framed(Buffer.from(`${sql}\0`))]));
    return this.answer();
  }

  close(): void {
    this.socket.destroy();
  }

  private async take(length: number): Promise<Buffer> {
    while (this.unread.length < length) {
      const chunk = await this.chunks.next();
      if (chunk.done) throw new Error("the connection is closed");
      this.unread = Buffer.concat([this.unread, chunk.value]);
    }
    const taken = this.unread.subarray(0, length);
    this.unread = this.unread.subarray(length);
    return taken;
  }

  private async answer(): Promise<string[]> {
    const rows = [];
    let error: Error | undefined;
    for (;;) {
      const head = await this.take(5);
      const [kind, body] = [head.toString("latin1", 0, 1), await this.take(head.readInt32BE(1) - 4)];
      if (kind === "D") rows.push(rowText(body));
      if (kind === "E") {
        const fields = body.toString().split("\0");
        const field = (code: string) => fields.find((one) => one.startsWith(code))?.slice(1);
        error = new Error(`${field("C")} ${field("M")}`);
      }
      if (kind === "Z" && error) throw error;
      if (kind === "Z") return rows;
    }
  }
}
