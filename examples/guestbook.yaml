# A guestbook: three web pods behind a Service, which find their database by name. The database
# keeps its entries in a volume of its own, whatever becomes of its pod.
#
# The program is in the ConfigMap, so the manifest needs only a Python image. Each pod listens on
# its own address, so it also works where pods share the machine's network.
apiVersion: v1
kind: ConfigMap
metadata:
  name: guestbook
data:
  title: The Pybernetes guestbook
  program: |
    import http.server, json, os, signal, socket, sys, threading, time, urllib.request

    ROLE, ADDRESS = os.environ["ROLE"], (os.environ["POD_IP"], 8080)
    LOCK = threading.Lock()
    FILE = os.environ.get("DATA", "") and os.environ["DATA"] + "/entries"  # of the database
    ENTRIES = [json.loads(line) for line in open(FILE)] if os.path.exists(FILE) else []


    def keep(entry):
        with LOCK:
            if FILE:
                with open(FILE, "a") as file:
                    file.write(json.dumps(entry) + "\n")
                    file.flush()
                    os.fsync(file.fileno())
            ENTRIES.append(entry)


    def database(path, data=None):
        try:
            host = socket.gethostbyname("guestbook-db")
        except OSError:  # pods that share the machine's network have its resolver
            host = os.environ["GUESTBOOK_DB_SERVICE_HOST"]
        request = urllib.request.Request("http://" + host + ":8080" + path, data=data)
        with urllib.request.urlopen(request, timeout=5) as answer:
            return answer.read()


    class Handler(http.server.BaseHTTPRequestHandler):
        def answer(self, body, kind="application/json", code=200):
            data = body if isinstance(body, bytes) else body.encode()
            self.send_response(code)
            self.send_header("Content-Type", kind)
            self.send_header("Content-Length", str(len(data)))
            self.end_headers()
            self.wfile.write(data)

        def do_GET(self):
            if self.path == "/healthz":
                broken = os.environ.get("BROKEN") == "yes"
                self.answer("broken" if broken else "ok", "text/plain", 500 if broken else 200)
            elif self.path == "/whoami":
                who = {"pod": os.environ["POD_NAME"], "version": os.environ["VERSION"],
                       "title": os.environ["TITLE"], "secret": len(os.environ["PASSWORD"])}
                self.answer(json.dumps(who))
            elif self.path == "/entries":
                self.answer(json.dumps(ENTRIES) if ROLE == "db" else database("/entries"))
            elif self.path == "/":
                lines = "".join("<li>" + e for e in json.loads(database("/entries")))
                self.answer("<h1>" + os.environ["TITLE"] + "</h1><ul>" + lines + "</ul>", "text/html")
            else:
                self.answer("not found", "text/plain", 404)

        def do_POST(self):
            entry = self.rfile.read(int(self.headers["Content-Length"]))
            if ROLE == "db":
                keep(entry.decode())
                self.answer("[]", code=201)
            else:
                self.answer(database("/entries", entry), code=201)

        def log_message(self, form, *values):
            print(*values, flush=True)


    class Server(http.server.ThreadingHTTPServer):
        request_queue_size = 128
        daemon_threads = False  # finish what is in flight


    server = Server(ADDRESS, Handler)
    signal.signal(signal.SIGTERM, lambda *_: threading.Thread(target=server.shutdown).start())
    print("listening on", *ADDRESS, flush=True)
    server.serve_forever(poll_interval=0.1)
    server.server_close()
---
apiVersion: v1
kind: Secret
metadata:
  name: guestbook
stringData:
  password: correct horse battery staple
---
apiVersion: v1
kind: Service
metadata:
  name: guestbook-db
spec:
  selector:
    app: guestbook-db
  ports:
  - port: 8080  # on the host's network, only root can listen below 1024
    targetPort: http
---
apiVersion: v1
kind: Service
metadata:
  name: guestbook
spec:
  type: NodePort
  selector:
    app: guestbook
  ports:
  - port: 80
    targetPort: http
    nodePort: 30080
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: guestbook
  annotations:
    nginx.ingress.kubernetes.io/ssl-redirect: "false"  # serve plain HTTP too
spec:
  tls:
  - hosts: [guestbook.localhost]  # without secretName, the certificate is self-signed
  rules:
  - host: guestbook.localhost
    http:
      paths:
      - path: /
        pathType: Prefix
        backend:
          service: {name: guestbook, port: {number: 80}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: guestbook-db
  labels: {app: guestbook-db}
spec:
  serviceName: guestbook-db
  replicas: 1
  selector:
    matchLabels: {app: guestbook-db}
  template:
    metadata:
      labels: {app: guestbook-db}
    spec:
      terminationGracePeriodSeconds: 10
      containers:
      - name: db
        image: python:3.14-slim
        command: [python3, -c, $(PROGRAM)]
        env:
        - {name: ROLE, value: db}
        - {name: DATA, value: /data}
        - {name: VERSION, value: "1"}
        - {name: PROGRAM, valueFrom: {configMapKeyRef: {name: guestbook, key: program}}}
        - {name: TITLE, valueFrom: {configMapKeyRef: {name: guestbook, key: title}}}
        - {name: PASSWORD, valueFrom: {secretKeyRef: {name: guestbook, key: password}}}
        - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
        - {name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
        resources:
          requests: {cpu: 10m, memory: 16Mi}
        ports:
        - {name: http, containerPort: 8080}
        readinessProbe:
          httpGet: {path: /healthz, port: http}
          periodSeconds: 1
        volumeMounts:
        - {name: data, mountPath: /data}
  volumeClaimTemplates:
  - metadata:
      name: data
    spec:
      accessModes: [ReadWriteOnce]
      resources:
        requests: {storage: 64Mi}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: guestbook
  labels: {app: guestbook}
spec:
  replicas: 3
  selector:
    matchLabels: {app: guestbook}
  strategy:
    rollingUpdate: {maxSurge: 1, maxUnavailable: 0}
  template:
    metadata:
      labels: {app: guestbook}
    spec:
      terminationGracePeriodSeconds: 10
      containers:
      - name: web
        image: python:3.14-slim
        command: [python3, -c, $(PROGRAM)]
        env:
        - {name: ROLE, value: web}
        - {name: VERSION, value: "1"}
        - {name: PROGRAM, valueFrom: {configMapKeyRef: {name: guestbook, key: program}}}
        - {name: TITLE, valueFrom: {configMapKeyRef: {name: guestbook, key: title}}}
        - {name: PASSWORD, valueFrom: {secretKeyRef: {name: guestbook, key: password}}}
        - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
        - {name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
        resources:
          requests: {cpu: 10m, memory: 16Mi}
        ports:
        - {name: http, containerPort: 8080}
        readinessProbe:
          httpGet: {path: /healthz, port: http}
          periodSeconds: 1
        lifecycle:
          preStop:  # the Service sends requests until it learns of the pod's deletion
            sleep: {seconds: 5}
