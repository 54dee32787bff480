// The WebSocket to `pybernetes console`: signs in, carries the channels, and reconnects.
//
// A channel is one request and its replies, which share an ID. It is either a view, which sends
// data until it is closed (`watch`), or a call, which ends with a result (`call`).
// protocol.d.ts describes the messages.

/** @import { Calls, Failure, Hello, Reply, Request, Views, Welcome } from "./protocol.js" */
/**
 * @typedef {object} Channel
 * @property {string} open The name of the view or call.
 * @property {object} params
 * @property {(data: any) => void} onData
 * @property {(error?: Failure) => void} onEnd
 * @property {boolean} resumes Whether it is opened again after a lost connection, rather than failing.
 */
/**
 * @typedef {object} Listener
 * @property {(welcome: Welcome) => void} signedIn Called after every reconnection too.
 * @property {() => void} signedOut
 * @property {(message: string) => void} problem Reports a connection problem; "" clears it.
 */

const SESSION_KEY = "session";
const UNAUTHORIZED_CLOSE_CODE = 4401;
const RETRY_MS = 1000;
const LOST = "The connection to pybernetes console is lost.";
/** Views that a hidden tab closes, so that they cost nothing. */
const PAUSED_WHEN_HIDDEN = new Set(["health", "map", "list", "relations"]);

/** @type {Map<Channel, number>} Each channel's ID on the current socket; 0 if it is not open. */
const channels = new Map();
/** @type {WebSocket | undefined} Set while signed in. */
let socket;
let lastId = 0;

/** @param {Request} request */
function send(request) {
  socket?.send(JSON.stringify(request));
}

/** Opens and closes channels to match the state of the socket and the tab. */
function reconcile() {
  for (const [channel, id] of channels) {
    const isPaused = document.hidden && PAUSED_WHEN_HIDDEN.has(channel.open);
    const isWanted = socket && !isPaused;
    if (isWanted && !id) {
      lastId += 1;
      channels.set(channel, lastId);
      send({ id: lastId, open: channel.open, params: channel.params });
    } else if (!isWanted && id) {
      channels.set(channel, 0);
      send({ close: id });
    }
    if (!socket && !channel.resumes) end(channel, { code: 503, message: LOST });
  }
}
document.addEventListener("visibilitychange", reconcile);

/**
 * @param {Channel} channel
 * @param {Failure} [error]
 */
function end(channel, error) {
  channels.delete(channel);
  channel.onEnd(error);
}

/** @param {Extract<Reply, { id: number }>} reply */
function dispatch(reply) {
  for (const [channel, id] of channels) {
    if (id !== reply.id) continue;
    if ("data" in reply) channel.onData(reply.data);
    else end(channel, "error" in reply ? reply.error : undefined);
  }
}

/**
 * Signs in with a one-time code, or else with the stored session, and stays connected.
 * @param {Listener} listener
 * @param {string} login
 */
export function connect(listener, login) {
  /** @type {Hello} */
  const hello = login ? { login } : { session: localStorage.getItem(SESSION_KEY) ?? "" };
  const candidate = new WebSocket(`ws://${location.host}/ws`);
  candidate.onopen = () => candidate.send(JSON.stringify(hello));
  candidate.onmessage = (event) => {
    /** @type {Welcome | Reply} */
    const message = JSON.parse(event.data);
    if ("id" in message) dispatch(message);
    else if ("connected" in message) {
      listener.problem(message.connected ? "" : `The API server does not respond: ${message.message}`);
    } else {
      localStorage.setItem(SESSION_KEY, message.session);
      socket = candidate;
      listener.problem("");
      listener.signedIn(message);
      reconcile();
    }
  };
  candidate.onclose = (event) => {
    const unusedLogin = socket ? "" : login;
    socket = undefined;
    reconcile();
    if (event.code !== UNAUTHORIZED_CLOSE_CODE) {
      listener.problem(LOST);
      setTimeout(() => connect(listener, unusedLogin), RETRY_MS);
    } else if (login) {
      connect(listener, ""); // The link is used up, perhaps by this browser.
    } else {
      listener.problem("");
      listener.signedOut();
      // If another tab signs in, it stores a session that this tab can use too.
      addEventListener("storage", () => connect(listener, ""), { once: true });
    }
  };
}

/**
 * Registers a channel, and closes it when `signal` aborts.
 * @param {Channel} channel
 * @param {AbortSignal} [signal]
 */
function start(channel, signal) {
  if (signal?.aborted) return;
  channels.set(channel, 0);
  signal?.addEventListener("abort", () => {
    const id = channels.get(channel);
    channels.delete(channel);
    if (id) send({ close: id });
  });
  reconcile();
}

/**
 * Follows a view until `signal` aborts, also across lost connections.
 * @template {keyof Views} V
 * @param {V} open
 * @param {Views[V][0]} params
 * @param {AbortSignal} signal
 * @param {(data: Views[V][1]) => void} onData
 * @param {(error: Failure) => void} onError
 */
export function watch(open, params, signal, onData, onError) {
  start({ open, params, onData, onEnd: (error) => error && onError(error), resumes: true }, signal);
}

/**
 * Makes a call, which is never repeated. Rejects with an Error that has the server's message.
 * @template {keyof Calls} C
 * @param {C} open
 * @param {Calls[C][0]} params
 * @param {{ signal?: AbortSignal, onProgress?: (data: Calls[C][1]) => void }} options
 * @returns {Promise<Calls[C][1]>}
 */
export function call(open, params, { signal, onProgress } = {}) {
  return new Promise((resolve, reject) => {
    /** @type {Calls[C][1]} */
    let result;
    /** @type {Channel} */
    const channel = {
      open,
      params,
      onData: (data) => {
        result = data;
        onProgress?.(data);
      },
      onEnd: (error) => (error ? reject(new Error(error.message)) : resolve(result)),
      resumes: false,
    };
    start(channel, signal);
  });
}
