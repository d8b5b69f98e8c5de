// Reads lines such as "till1-20270301-0042 tea", and stores a sale for each.
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import { jetstream } from "@nats-io/jetstream";
import { Kvm } from "@nats-io/kv";
import { connect } from "@nats-io/transport-node";

const url = new URL((process.env.NATS_URL ?? "127.0.0.1:4222").replace(/^(?!\w+:\/\/)/, "nats://"));
const login = url.username ? { user: decodeURIComponent(url.username), pass: decodeURIComponent(url.password) } : {};
const nc = await retry(() => connect({ servers: url.host, ...login, maxReconnectAttempts: -1, ignoreAuthErrorAbort: true }));
const js = jetstream(nc);
const prices = await new Kvm(nc).open("PRICES");

for await (const line of createInterface({ input: process.stdin })) {
  const [id, item] = line.split(" ");
  console.log(id, (await sell(id, item)) ? "is stored" : "has no price");
}
await nc.close();

// Returns true when the sale is on the edge's disk, and false if the item has no price.
async function sell(id, item) {
  if (!/^[\w-]+$/.test(item ?? "")) return false; // not a valid key
  const price = await retry(() => prices.get(item));
  if (price?.operation !== "PUT") return false;
  const sale = JSON.stringify({ item, total: Number(price.string()) });
  await retry(() => js.publish("pos.sale", sale, { msgID: id }));
  return true;
}

// Repeats a request until it succeeds.
async function retry(request) {
  for (;;) {
    try {
      return await request();
    } catch (err) {
      console.error("trying again:", err.message);
      await sleep(1000);
    }
  }
}
