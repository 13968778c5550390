// Take a lock from Node.js through the gateway, and fence a write. It needs `npm install ioredis redis-semaphore`.
//
//     node fenced_write.js [GATEWAY_URL] [STORAGE_URL]
//     node fenced_write.js redis://127.0.0.1:6380 redis://localhost:6379
//
// It takes the lock, waits for a line of text, and writes that to the storage. An ordinary Redis acts as your database.
// To see fencing, suspend it with Ctrl-Z and let a second copy write. Then type `fg` and a line: that write is refused.
const readline = require("node:readline");
const Redis = require("ioredis");
const { Mutex } = require("redis-semaphore");

// The storage keeps the highest token that it has seen, and checks it atomically with the write.
// If your write depends on an earlier read, store the token before you read: see docs/locks.md.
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
  // The library renews the lock in the background, but may notice its loss too late. Only the token protects the write.
  const onLockLost = () => console.error("the lock is lost");
  const mutex = new Mutex(gateway, "report", { lockTimeout: 10_000, acquireTimeout: 60_000, onLockLost });

  await mutex.acquire();
  try {
    // FENCE is a gateway command that Redis lacks. It takes the library's key and the owner id stored in that key.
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
