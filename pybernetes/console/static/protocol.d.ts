// The messages between the page and `pybernetes console`: JSON, on one WebSocket at /ws.
//
// The page first sends `Hello`. The server replies with `Welcome`, or closes with code 4401.
// The page then opens channels. A view sends its whole value again whenever that changes, until the
// page closes it. A call sends one value and `done`. An `error` ends either.

/** `login` is the one-time code of a link; `session` comes from an earlier `Welcome`. */
export type Hello = { login: string } | { session: string };
export interface Welcome {
  session: string;
  user: string;
  /** The API server's URL. */
  server: string;
  /** The kubeconfig's namespace. */
  namespace: string;
}
export type Request = { id: number; open: string; params: object } | { close: number };
export type Reply =
  | { id: number; data: unknown }
  | { id: number; done: true }
  | { id: number; error: Failure }
  /** Whether the API server responds. Open views keep their values and recover on their own. */
  | { connected: boolean; message: string };
/** As in a Status of the API. */
export interface Failure {
  code: number;
  message: string;
}

/** `resource` is the plural and group, as for kubectl: "pods", "deployments.apps". */
export interface Ref {
  resource: string;
  /** Empty if the resource is cluster-scoped. */
  namespace: string;
  name: string;
}
export interface Named extends Ref {
  kind: string;
}
/** `busy`: starting or rolling out. `idle`: completed, terminating, cordoned or scaled to zero. */
export type State = "ok" | "busy" | "idle" | "warning" | "error";

/** An element of `findings` in the output of `pybernetes why --json`. */
export interface Finding {
  severity: "error" | "warning";
  /** Such as "CrashLoopBackOff". */
  reason: string;
  /** One sentence that names the root cause. */
  summary: string;
  /** From the affected object to the one that has the cause; never empty. */
  chain: Named[];
  /** How many pods or objects have this same cause. */
  count: number;
  evidence: string[];
  /** The last lines of the container's log, if they are evidence. */
  log: string[];
  next: string;
  /** Further steps. Those that delete or interrupt something come last. */
  alternatives: string[];
}

export interface Kind {
  resource: string;
  kind: string;
  group: string;
  namespaced: boolean;
  shortNames: string[];
}
export interface Tally {
  total: number;
  healthy: number;
}
export interface Health {
  /** Worst first; at most 100. */
  findings: Finding[];
  /** How many further findings there are. */
  more: number;
  /** A key is missing if the user may not list the resource. */
  counts: { nodes?: Tally; workloads?: Tally; pods?: Tally; services?: Tally };
  /** The counts that include an object in the state "error". */
  failing: string[];
  /** The resources that the user may not list, which were therefore not checked. */
  unreadable: string[];
}

/** An object on the map or in a list of related objects. */
export interface Card extends Named {
  state: State;
  /** Such as "2/3 ready", a host name or a port. */
  detail: string;
}
export interface MapPod {
  name: string;
  node: string;
  state: State;
  /** As in the STATUS column of `kubectl get pods`. */
  status: string;
  /** Whether it belongs to an older revision of its workload. */
  outdated: boolean;
  /** Whether it has succeeded or failed, so that its node no longer counts it. */
  finished: boolean;
}
export interface MapWorkload extends Card {
  /** At most 60 (600 in all), sorted by name; those that are not ok are always among them if they fit. */
  pods: MapPod[];
  morePods: number;
}
/** A node of the map. The percentages are what its pods request. */
export type MapNode = [
  name: string,
  state: State,
  pods: number,
  unhealthyPods: number,
  cpuPercent: number,
  memoryPercent: number,
];
export interface ClusterMap {
  /** Ingresses and Gateway API routes; `to` has indexes into `services`. */
  routes: (Card & { to: number[]; urls: string[] })[];
  /** `to` has indexes into `workloads`. */
  services: (Card & { to: number[] })[];
  /** A pod without an owner is a workload. At most 50, unhealthy ones preferred; sorted by name. */
  workloads: MapWorkload[];
  moreWorkloads: number;
  /** There are at most 50 of each too; unhealthy ones and those of `workloads` are preferred. */
  moreRoutes: number;
  moreServices: number;
  /** All of them, in natural order of their names. */
  nodes: MapNode[];
  unreadable: string[];
}

export interface ListParams {
  resource: string;
  /** Empty: all namespaces. */
  namespace: string;
  /** Words that must all occur in the namespace, the cells or a label's `key=value`. */
  search: string;
  /** The name of a column, "Namespace" or "Age"; empty: by namespace and name, Events by age. */
  sort: string;
  descending: boolean;
  offset: number;
}
export interface Table {
  kind: string;
  namespaced: boolean;
  /**
   * The columns of `kubectl get`, without Name and Age, which the page adds. Pods also have Node; pods and
   * nodes also have CPU and Memory.
   */
  columns: string[];
  /** At most 100, from `offset`. `created` is in RFC 3339. `subject` is what an Event is about. */
  rows: { namespace: string; name: string; created: string; cells: string[]; subject?: Ref }[];
  /** Why CPU and Memory are empty; usually empty itself. */
  note: string;
  total: number;
  matched: number;
  /** False while the first list is still being read. */
  complete: boolean;
}

export type Action = "scale" | "restart" | "rollback" | "cordon" | "uncordon" | "drain" | "edit" | "delete";
export interface Container {
  name: string;
  role: "" | "init" | "sidecar" | "ephemeral";
  image: string;
  ports: string[];
  /** Such as "cpu 100m". */
  requests: string[];
  limits: string[];
  /** Such as "Running" or "OOMKilled (exit code 137)". */
  state: string;
  lastState: string;
  restarts: number;
}
export interface Details extends Named {
  /** False if the object does not exist (any more); the view then waits for it. */
  exists: boolean;
  uid: string;
  created: string;
  /** Name and value: the columns of `kubectl get -o wide`, and the like. */
  facts: [string, string][];
  labels: Record<string, string>;
  annotations: Record<string, string>;
  conditions: { type: string; status: string; reason: string; message: string; since: string }[];
  /** Without managedFields. A Secret's values are hidden here and in `annotations`. */
  yaml: string;
  /** Those that apply to the object and that the user may perform. */
  actions: Action[];
  /** The desired replicas, if it has a scale subresource. */
  replicas: number | null;
  /** A pod's containers; init containers last. */
  containers: Container[];
  /** Whether `usage` applies: a pod, a node, or a workload with a selector. */
  hasUsage: boolean;
}
export interface Relations {
  findings: Finding[];
  /** The http and https URLs of an Ingress or an HTTPRoute; at most 10. */
  urls: string[];
  /** Owners, owned objects, pods, Services, PVCs, the node and so on; at most 100. */
  related: Card[];
  moreRelated: number;
}
export interface ObjectEvent {
  type: string;
  reason: string;
  message: string;
  count: number;
  last: string;
}
export interface Usage {
  /** Seconds since the epoch, cores and bytes; at most 300. Sampling starts with the view. */
  samples: [number, number, number][];
  /** Limits, or a node's allocatable amounts; 0 if there are none. */
  cpuLimit: number;
  memoryLimit: number;
  /** Why there is no new sample; usually empty. */
  message: string;
}
export interface Revision {
  revision: number;
  created: string;
  images: string[];
  cause: string;
  current: boolean;
}

/** The parameters and the value of each view. */
export interface Views {
  /** Only the kubeconfig's namespace, and `all` false, if the user may not list namespaces. */
  namespaces: [object, { names: string[]; all: boolean }];
  health: [{ namespace: string }, Health];
  /** `search`: words in the names of routes, Services or workloads. */
  map: [{ namespace: string; search: string }, ClusterMap];
  list: [ListParams, Table];
  object: [Ref, Details];
  relations: [Ref, Relations];
  /** Newest first; at most 50. Those about another object of the same name are left out. */
  events: [Ref & { uid: string }, { events: ObjectEvent[] }];
  usage: [Ref, Usage];
  /** Only new lines; `reset` starts a log anew, with its last 1,000 lines. It survives restarts. */
  logs: [
    { namespace: string; name: string; container: string; previous: boolean; timestamps: boolean },
    { lines: string[]; reset: boolean; message: string },
  ];
}

/** The parameters and the result of each call. */
export interface Calls {
  kinds: [object, { kinds: Kind[] }];
  /** A Secret's decoded values; binary ones stay in base64. */
  secret: [Ref, { values: { key: string; value: string; binary: boolean }[] }];
  scale: [Ref & { replicas: number }, object];
  restart: [Ref, object];
  /** Newest first. */
  revisions: [Ref, { revisions: Revision[] }];
  rollback: [Ref & { revision: number }, object];
  cordon: [Ref & { unschedulable: boolean }, object];
  /** Cordons and evicts. It sends its progress as a view does, and `done` when the pods are gone. */
  drain: [Ref & { force: boolean }, { total: number; remaining: number; blocked: string[] }];
  delete: [Ref, object];
  /** The YAML to edit: without status and managedFields, and with a Secret's values. */
  source: [Ref, { yaml: string }];
  /** Sends the edit from `original` to `yaml`; returns the unified diff of the server's result. */
  save: [Ref & { original: string; yaml: string; dryRun: boolean }, { diff: string[]; warnings: string[] }];
}
