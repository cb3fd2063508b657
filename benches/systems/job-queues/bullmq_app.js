// BullMQ on Redis. The roles and the job are those of shop.py.
const { writeFile } = require("node:fs/promises");
const { createServer } = require("node:http");
const process = require("node:process");
const { setTimeout: sleep } = require("node:timers/promises");
const { Queue, Worker } = require("bullmq");

/** @param {Error} error */
function report(error) {
  process.stderr.write(`${error}\n`);
}

/** @param {import("bullmq").Job<string>} job */
async function ship(job) {
  await sleep(200);
  await writeFile(job.data, "");
}

function serve() {
  const queue = new Queue("orders", { connection: { host: "broker1", enableOfflineQueue: false } });
  queue.on("error", report);
  createServer((request, response) => {
    queue.add("ship", request.url, { attempts: 100 }).then(
      () => response.end(),
      (error) => response.writeHead(503).end(`${error}`),
    );
  }).listen(8000);
}

function work() {
  const options = { concurrency: 4, lockDuration: 5000, stalledInterval: 5000, maxStalledCount: 100 };
  const worker = new Worker("orders", ship, { connection: { host: "broker1" }, ...options });
  worker.on("error", report);
  process.on("SIGTERM", () => worker.close().then(() => process.exit()));
}

if (process.argv[2] === "web") serve();
else work();
