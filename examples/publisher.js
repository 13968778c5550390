// Append each line of the input, a JSON value, to a cluster's log once and in order. It needs `npm install redis`.
//
//     node publisher.js CLUSTER BATCH [redis://localhost:6379] < values.jsonl
//     seq 10000 | node publisher.js demo import-1
//
// Line N gets the id BATCH-N, so a second run resumes the first. It exits with 1 if the log has another value for a
// line: use a new BATCH for new input. It prints each id with its revision, and retries while the cluster is down.
// It exits with 2 if it cannot subscribe within its first 30 seconds: run it again.
const { randomUUID } = require("node:crypto");
const { createInterface } = require("node:readline");
const { createClient } = require("redis");

const [MAX_IN_FLIGHT, MAX_IN_FLIGHT_BYTES] = [500, 2 ** 22]; // Redis disconnects subscribers that fall too far behind.
const [RETRY_MILLISECONDS, START_MILLISECONDS] = [1000, 30_000];

function fail(error, exitCode = 1) {
  console.error(error.message || error.code);
  process.exit(exitCode);
}

async function main(cluster, batch, url = "redis://localhost:6379") {
  if (batch === undefined) throw new Error("usage: node publisher.js CLUSTER BATCH [URL]");
  const [publisher, listener] = [createClient({ url, disableOfflineQueue: true }), createClient({ url })];
  let outage = new Error("no answer from Redis");
  const startTimer = setTimeout(() => fail(outage, 2), START_MILLISECONDS);
  // With a handler for "error", a client keeps connecting.
  await Promise.all([publisher, listener].map((client) => client.on("error", (error) => (outage = error)).connect()));

  const [reply, inFlight] = [randomUUID(), new Map()];
  let [inFlightBytes, hasProgress, isResuming, wake] = [0, false, true, () => {}];
  const nextAnswer = () => new Promise((resolve) => (wake = resolve));
  function publish({ id, value, previous }) {
    // Until the lines of an earlier run are compared, `if_last_revision: 0` looks an id up without appending.
    const conditions = { after: inFlight.get(previous)?.id, if_last_revision: isResuming ? 0 : undefined };
    const request = `{"value":${value},${JSON.stringify({ id, reply, ...conditions }).slice(1)}`;
    publisher.publish(`redpaxos:${cluster}:propose`, request).catch(() => {});
  }
  // A request or its answer may be lost. Retries add nothing twice, and `after` keeps them in order.
  setInterval(() => (hasProgress ? (hasProgress = false) : inFlight.forEach(publish)), RETRY_MILLISECONDS);
  // Subscribe first, because Redis does not store messages.
  await listener.subscribe(`redpaxos:${cluster}:reply:${reply}`, (text) => {
    const { id, revision, reason } = JSON.parse(text);
    if (reason && !/^(unknown|conflict):/.test(reason)) fail(new Error(`refused: ${text}`));
    if (isResuming && reason?.startsWith("conflict:") && id === inFlight.keys().next().value) {
      isResuming = false;
      inFlight.forEach(publish);
    }
    if (reason || !inFlight.has(id)) return;
    inFlightBytes -= inFlight.get(id).bytes;
    inFlight.delete(id);
    hasProgress = true;
    console.log(id, revision);
    wake();
  }).then(() => clearTimeout(startTimer), (error) => fail(error, 2));

  const utf8 = new TextDecoder("utf-8", { fatal: true }); // Node.js would silently replace invalid bytes.
  let [number, previous] = [0, undefined];
  for await (const line of createInterface({ input: process.stdin.setEncoding("latin1"), crlfDelay: Infinity })) {
    const request = { id: `${batch}-${++number}`, bytes: line.length, previous };
    try {
      request.value = utf8.decode(Buffer.from(line, "latin1")).trim();
      if (!request.value) continue;
      JSON.parse(request.value); // Validate only: the text is sent unchanged, so that numbers keep their precision.
      if (request.bytes > MAX_IN_FLIGHT_BYTES) throw new Error("it is too long");
    } catch (error) {
      throw new Error(`line ${number}: ${error.message}`);
    }
    while (inFlight.size >= MAX_IN_FLIGHT || inFlightBytes + request.bytes > MAX_IN_FLIGHT_BYTES) await nextAnswer();
    inFlight.set(request.id, request);
    inFlightBytes += request.bytes;
    previous = request.id;
    publish(request);
  }
  while (inFlight.size > 0) await nextAnswer();
}

main(...process.argv.slice(2)).then(() => process.stdout.write("", () => process.exit(0)), fail);
