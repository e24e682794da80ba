// The stubs that Node's loader generates from the definitions, on channels with default limits.
const assert = require("node:assert/strict");
const { readFileSync } = require("node:fs");
const { promisify } = require("node:util");
const grpc = require("@grpc/grpc-js");
const loader = require("@grpc/proto-loader");

const { API, DATA, NAMESPACE: namespace, PROTO } = process.env;
const files = ["config_map", "job", "manifest"].map((name) => `raftsman/v1/${name}.proto`);
const { v1 } = grpc.loadPackageDefinition(loader.loadSync(files, { includeDirs: [PROTO], keepCase: true })).raftsman;
const tls = grpc.credentials.createSsl(readFileSync(`${DATA}/pki/ca.crt`));
const token = new grpc.Metadata();
token.set("authorization", `Bearer ${readFileSync(`${DATA}/admin.token`, "utf8").trim()}`);
const stub = (Service) => new Service(API.replace("127.0.0.1", "localhost"), tls);
const create = (service, request) => promisify(service.Create).call(service, request, token);
const jobs = stub(v1.JobService);

function job(name, script, env = []) {
  const containers = [{ name: "main", image: "host", command: ["sh", "-c", script], env }];
  return { metadata: { name, namespace }, spec: { backoffLimit: 0, template: { spec: { restartPolicy: "Never", containers } } } };
}

async function watchUntil(call, isDone) {
  for await (const { events = [] } of call) {
    if (events.some(isDone)) return call.on("error", () => {}).cancel();
  }
  assert.fail("the watch has ended early");
}

async function createAndWatch() {
  const created = await create(jobs, { job: job("typed", "true") });
  const call = jobs.Watch({ namespace, resource_version: created.metadata.resourceVersion }, token);
  await watchUntil(call, (event) => event.job.status.succeeded === 1);
}

async function longRefusal() {
  const valueFrom = { secretKeyRef: { localObjectReference: { name: "Not_Valid" }, key: "key" } };
  const env = Array.from({ length: 200 }, (_, number) => ({ name: `V${number}`, valueFrom }));
  const expected = { code: grpc.status.INVALID_ARGUMENT, details: /Not_Valid/ };
  await assert.rejects(create(jobs, { job: job("invalid", "true", env) }), expected);
}

async function largeWatch() {
  const maps = stub(v1.ConfigMapService);
  const missing = new Set(Array.from({ length: 12 }, (_, number) => `large-${number}`));
  for (const name of missing) {
    await create(maps, { config_map: { metadata: { name, namespace }, data: { text: "x".repeat(500_000) } } });
  }
  await watchUntil(maps.Watch({ namespace }, token), (event) => missing.delete(event.config_map.metadata.name) && !missing.size);
}

async function applyAndFollow() {
  const documents = [job("good", "true"), job("bad", "false")].map((job) => ({ apiVersion: "batch/v1", kind: "Job", ...job }));
  const manifest = documents.map((document) => JSON.stringify(document)).join("\n---\n");
  const results = await stub(v1.ManifestService).Apply({ manifest }, token).toArray();
  assert.deepEqual(results.map(({ name, action }) => `${name} ${action}`), ["good created", "bad created"]);
  const follow = (name) => jobs.Follow({ namespace, name }, token).toArray();
  assert.equal((await follow("good")).at(-1).state, "Complete");
  await assert.rejects(follow("bad"), { code: grpc.status.FAILED_PRECONDITION });
}

// A call that never settles must not pass.
process.exitCode = 1;
(async () => {
  for (const check of [createAndWatch, longRefusal, largeWatch, applyAndFollow]) await check();
  process.exit(0);
})();
