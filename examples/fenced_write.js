// Take a lock from Node.js through the gateway, and fence a write. It needs `npm install ioredis redis-semaphore`.
//
//     node fenced_write.js [GATEWAY_URL] [STORAGE_URL]
//     node fenced_write.js redis://127.0.0.1:6380 redis://localhost:6379
//
// It takes the lock, waits for a line of text, and writes that to the storage. An ordinary Redis stands for your database.
// To see the fence, stop it with Ctrl-Z, and let a second one write. Then type `fg` and a line: that write is refused.
const readline = require("node:readline");
const Redis = require("ioredis");
const { Mutex } = require("redis-semaphore");

// The storage keeps the highest token that it has seen, and checks it in the same step as it writes.
// That is enough because the text depends on no read. If yours does, raise the token before you read: see docs/locks.md.
const WRITE_UNLESS_LATE = `
  if tonumber(redis.call("HGET", KEYS[1], "token") or 0) > tonumber(ARGV[1]) then return 0 end
  redis.call("HSET", KEYS[1], "token", ARGV[1], "text", ARGV[2])
  return 1`;

async function readLine() {
  for await (const line of readline.createInterface({ input: process.stdin })) return line;
  throw new Error("there is no line to write");
}

async function main(gatewayUrl = "redis://127.0.0.1:6380", storageUrl = "redis://localhost:6379") {
  const gateway = new Redis(gatewayUrl);
  const storage = new Redis(storageUrl);
  // The library renews the lock while this process runs. It may notice a loss only after the write, so the token decides.
  const onLockLost = () => console.error("the lock is lost");
  const mutex = new Mutex(gateway, "report", { lockTimeout: 10_000, acquireTimeout: 60_000, onLockLost });

  await mutex.acquire();
  try {
    // This is the one line that a plain Redis lacks. It needs the library's key, and the owner that the library put there.
    const token = await gateway.call("FENCE", "mutex:report", mutex.identifier);
    if (token === null) throw new Error("the lock was lost before the work began");
    console.log(`holding the lock with token ${token}`);

    const text = await readLine();
    const isWritten = await storage.eval(WRITE_UNLESS_LATE, 1, "report", token, text);
    if (!isWritten) throw new Error(`the write with token ${token} is refused: a later holder has written`);
  } finally {
    await mutex.release();
  }
}

main(...process.argv.slice(2)).then(
  () => process.stdout.write("written\n", () => process.exit(0)),
  (error) => process.stderr.write(`${error.message}\n`, () => process.exit(1)),
);
