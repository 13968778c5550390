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

// Parse JSON for a comparison. Numbers become normalized text, because JSON.parse rounds them.
function parseExactly(json) {
  const tokens = /"[^"\\]*(?:\\.[^"\\]*)*"|(-?)(\d+)\.?(\d*)(?:e([+-]?\d+))?/gi;
  const marked = json.replace(tokens, (token, sign, whole, fraction, exponent = 0) => {
    if (whole === undefined) return `"string ${token.slice(1)}`;
    const digits = (whole + fraction).replace(/^0+/, "");
    const scale = BigInt(exponent) + BigInt(digits.length - fraction.length);
    return digits ? `"${sign}.${digits.replace(/0+$/, "")}e${scale}"` : '"0"';
  });
  return JSON.parse(marked);
}

async function propose(publisher, listener, cluster, id, json) {
  const channel = (name) => `redpaxos:${cluster}:${name}`;
  let hear, deadline;
  const outcome = new Promise((resolve, reject) => {
    hear = (text, from) => {
      const answer = JSON.parse(text);
      if (answer.id !== id || answer.decree !== undefined) return; // It answers another proposal.
      if (from === channel("chosen")) resolve(text);
      else if (!answer.reason.startsWith("unknown:")) reject(new Error(answer.reason));
    };
    deadline = setTimeout(() => reject(new UnknownOutcome(`no answer from cluster ${cluster}`)), TIMEOUT_MILLISECONDS);
  });
  // Subscribe first, because Redis does not store messages.
  await listener.subscribe([channel("chosen"), channel("rejected")], hear);

  // A proposal or its answer may be lost. A retry with the same id returns the original entry.
  const request = `{"id":${JSON.stringify(id)},"value":${json}}`;
  const publish = () => publisher.publish(channel("propose"), request).catch(() => {});
  publish();
  const retryTimer = setInterval(publish, RETRY_MILLISECONDS);
  return outcome.finally(() => {
    clearInterval(retryTimer);
    clearTimeout(deadline);
  });
}

async function main(cluster, id, json, url = "redis://localhost:6379") {
  if (json === undefined) throw new Error("usage: node propose.js CLUSTER ID VALUE [URL]");
  JSON.parse(json); // Validate only: the text is sent unchanged, so that numbers keep their precision.
  const [publisher, listener] = [createClient({ url }), createClient({ url })];
  // Without a handler for "error", the first connection fails immediately. With one, the clients reconnect.
  await Promise.all([publisher.connect(), listener.connect()]);
  for (const client of [publisher, listener]) client.on("error", () => {});
  const entry = await propose(publisher, listener, cluster, id, json);
  // A reused id returns the original value.
  if (!isDeepStrictEqual(parseExactly(entry)["string value"], parseExactly(json))) {
    throw new Error(`the id ${id} was used for another value, at revision ${JSON.parse(entry).revision}: use a new id`);
  }
  return entry;
}

main(...process.argv.slice(2)).then(
  (entry) => process.stdout.write(`${entry.replace(/[\r\n]/g, " ")}\n`, () => process.exit(0)),
  (error) => process.stderr.write(`${error.message || error.code}\n`, () => process.exit(error instanceof UnknownOutcome ? 2 : 1)),
);
