// node burst.js PORT: hold a mutex while the same ioredis client takes and releases 1,000 other locks at once.
// A rival on another connection keeps trying to take the mutex. The result is one line of JSON.
const Redis = require("ioredis");
const { Mutex } = require("redis-semaphore");

const LOCK_COUNT = 1000;
const TTL_MS = 10_000; // The library's default.

async function main(port) {
  const [shared, other] = [new Redis(port, "127.0.0.1"), new Redis(port, "127.0.0.1")];
  const result = { acquired: 0, bursts: 0, isLost: false, isStolen: false };
  const onLockLost = () => (result.isLost = true);
  const held = new Mutex(shared, "held", { lockTimeout: TTL_MS, refreshInterval: 1000, onLockLost });
  await held.acquire();
  const rival = new Mutex(other, "held", { acquireTimeout: 600_000, retryInterval: 50 });
  rival.acquire().then(() => (result.isStolen = true));

  // The bursts outlast the TTL, so only renewals can keep the mutex.
  for (const end = performance.now() + 1.5 * TTL_MS; performance.now() < end; result.bursts++) {
    const options = { lockTimeout: 600_000, acquireAttemptsLimit: 1 };
    const locks = Array.from({ length: LOCK_COUNT }, (_, number) => new Mutex(shared, `job-${number}`, options));
    result.acquired += (await Promise.all(locks.map((lock) => lock.tryAcquire()))).filter(Boolean).length;
    await Promise.all(locks.map((lock) => lock.release()));
  }
  result.isHeld = (await other.get("mutex:held")) === held.identifier;
  process.stdout.write(JSON.stringify(result), () => process.exit(0));
}

main(Number(process.argv[2]));
