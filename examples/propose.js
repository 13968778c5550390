// Append a value to a cluster's log from Node.js, exactly once. It needs `npm install redis`.
//
//     node propose.js CLUSTER ID VALUE [redis://localhost:6379]
//     node propose.js demo order-42 '{"pizzas": 2}'
//
// It prints the entry. It exits with 0 if the value is in the log, 1 if it is not, and 2 if that is unknown (retry).
// It also exits with 1 if the id was already used for a different value.
const { isDeepStrictEqual } = require("node:util");
const { createClient } = require("redis");

const RETRY_MILLISECONDS = 500;
const TIMEOUT_MILLISECONDS = 30_000;

class UnknownOutcome extends Error {}

async function propose(publisher, listener, cluster, id, value) {
  const channel = (name) => `redpaxos:${cluster}:${name}`;
  let hear, deadline;
  const outcome = new Promise((resolve, reject) => {
    hear = (text, from) => {
      const answer = JSON.parse(text);
      if (answer.id !== id || answer.decree !== undefined) return; // It answers another proposal.
      if (from === channel("chosen")) resolve(answer);
      else if (!answer.reason.startsWith("unknown:")) reject(new Error(answer.reason));
    };
    deadline = setTimeout(() => reject(new UnknownOutcome(`no answer from cluster ${cluster}`)), TIMEOUT_MILLISECONDS);
  });
  // Subscribe first, because Redis does not store messages.
  await listener.subscribe([channel("chosen"), channel("rejected")], hear);

  // A proposal or its answer may be lost. A retry with the same id returns the original entry.
  const publish = () => publisher.publish(channel("propose"), JSON.stringify({ id, value })).catch(() => {});
  publish();
  const retryTimer = setInterval(publish, RETRY_MILLISECONDS);
  return outcome.finally(() => {
    clearInterval(retryTimer);
    clearTimeout(deadline);
  });
}

async function main(cluster, id, json, url = "redis://localhost:6379") {
  if (json === undefined) throw new Error("usage: node propose.js CLUSTER ID VALUE [URL]");
  const value = JSON.parse(json);
  const [publisher, listener] = [createClient({ url }), createClient({ url })];
  // Without a handler for "error", the first connection fails immediately. With one, the clients reconnect.
  await Promise.all([publisher.connect(), listener.connect()]);
  for (const client of [publisher, listener]) client.on("error", () => {});
  const entry = await propose(publisher, listener, cluster, id, value);
  // A reused id returns the original value. Compare it with the value as sent, because JSON.stringify turns -0 into 0.
  const sent = JSON.parse(JSON.stringify(value));
  if (!isDeepStrictEqual(entry.value, sent)) {
    throw new Error(`the id ${id} was used for another value, at revision ${entry.revision}: use a new id`);
  }
  return entry;
}

main(...process.argv.slice(2)).then(
  (entry) => process.stdout.write(`${JSON.stringify(entry)}\n`, () => process.exit(0)),
  (error) => process.stderr.write(`${error.message || error.code}\n`, () => process.exit(error instanceof UnknownOutcome ? 2 : 1)),
);
