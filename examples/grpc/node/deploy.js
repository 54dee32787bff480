// Deploys an app, watches the rollout and reads its logs, with @grpc/grpc-js.
//
//   npm install
//   pybernetes protos protos
//   eval "$(pybernetes env)"
//   node deploy.js
import { readFileSync } from "node:fs";
import { promisify } from "node:util";
import grpc from "@grpc/grpc-js";
import { loadSync } from "@grpc/proto-loader";

const { kube } = grpc.loadPackageDefinition(
  loadSync(["kube/apps/v1_services.proto", "kube/core/v1_services.proto"], {
    includeDirs: ["protos"],
    keepCase: true,
    longs: Number,
  }),
);
const env = process.env;
const credentials = grpc.credentials.createSsl(
  ...[env.PYBERNETES_GRPC_CA, env.PYBERNETES_GRPC_KEY, env.PYBERNETES_GRPC_CERT].map((file) => readFileSync(file)),
);
// TLS forbids an IP address as the server name.
const options = { "grpc.ssl_target_name_override": "kubernetes" };
const deployments = new kube.apps.v1.Deployments(env.PYBERNETES_GRPC_ADDRESS, credentials, options);
const pods = new kube.core.v1.Pods(env.PYBERNETES_GRPC_ADDRESS, credentials, options);
const call = (client, method, ...args) => promisify(client[method]).apply(client, args);

// Returns the first message of a stream that `isWanted` accepts, then ends the call.
async function first(stream, isWanted) {
  for await (const message of stream) {
    if (isWanted(message)) {
      stream.on("error", () => {}).cancel(); // cancelling reports CANCELLED as an error
      return message;
    }
  }
  throw new Error("the stream ended early");
}

const namespace = "default";
const name = "hello-node";
const labels = { app: name };
const container = {
  name: "hello",
  image: "python:3.14-slim",
  command: ["sh", "-c", "echo Hello from Node; exec sleep 3600"],
};
const metadata = new grpc.Metadata();
metadata.set("field-manager", "example");
const applied = await call(
  deployments,
  "Apply",
  {
    metadata: { namespace, name },
    spec: {
      replicas: 2,
      selector: { matchLabels: labels },
      template: { metadata: { labels }, spec: { terminationGracePeriodSeconds: 1, containers: [container] } },
    },
  },
  metadata,
);

await first(deployments.Watch({ namespace, name }), ({ object: { status } }) => {
  console.log(`${status.readyReplicas ?? 0} of 2 replicas are ready`);
  const isCurrent = status.observedGeneration >= applied.metadata.generation;
  return isCurrent && status.updatedReplicas === 2 && status.readyReplicas === 2;
});

const { items } = await call(pods, "List", { namespace, labelSelector: `app=${name}` });
const log = await first(pods.Logs({ namespace, name: items[0].metadata.name, follow: true }), () => true);
process.stdout.write(log.text);

await call(deployments, "Delete", { namespace, name });
deployments.close();
pods.close();
