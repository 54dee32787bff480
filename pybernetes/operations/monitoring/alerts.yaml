# Prometheus alert rules. Every description ends with the next step.
# State metrics are aggregated, so that an alert continues when another controller becomes the leader.
# A rate's window is well below its `for`, or a short burst would raise the alert after it has ended.
# A workload whose count of updated pods keeps changing is in a rollout, not degraded.
groups:
- name: pybernetes-control-plane
  rules:
  - alert: TargetDown
    expr: min by (job, instance, node) (up) == 0
    for: 1m
    labels: {severity: critical}
    annotations:
      summary: 'Prometheus cannot scrape {{ $labels.job }} on {{ or $labels.node $labels.instance }}.'
      description: >-
        The component is down, or it refuses the token. Run `pybernetes status`. If Prometheus' Targets
        page shows 401 or a certificate error, run `pybernetes monitoring DIR` again.
  - alert: ComponentRestarting
    expr: max by (job, instance, node) (changes(process_start_time_seconds[10m])) >= 3
    labels: {severity: warning}
    annotations:
      summary: '{{ $labels.job }} on {{ or $labels.node $labels.instance }} keeps restarting.'
      description: >-
        It restarted {{ $value }} times in 10 minutes. On its machine, run `pybernetes status`, and read
        its log in the data directory's logs/.
  - alert: StateMetricsMissing
    expr: absent(kube_namespace_status_phase{job="kube-state-metrics"})
    for: 2m
    labels: {severity: warning}
    annotations:
      summary: No controller reports the state of the cluster's objects.
      description: >-
        Alerts about nodes and workloads cannot fire until a controller is the leader. Run
        `pybernetes status --verbose`.
  - alert: APIServerErrors
    expr: >-
      sum by (instance) (rate(apiserver_request_total{job="apiserver",code=~"5.."}[2m]))
      / sum by (instance) (rate(apiserver_request_total{job="apiserver"}[2m])) > 0.05
    for: 5m
    labels: {severity: critical}
    annotations:
      summary: 'The API server {{ $labels.instance }} fails {{ $value | humanizePercentage }} of requests.'
      description: >-
        The usual causes are an admission webhook that is down, and a store without quorum. The API
        server dashboard names the resources. Run `pybernetes status` and `pybernetes why`.
  - alert: APIServerSlow
    expr: >-
      histogram_quantile(0.9, sum by (instance, le) (rate(apiserver_request_duration_seconds_bucket{
      job="apiserver",resource!="",verb!~"WATCH|CONNECT",subresource!~"log|proxy|exec|attach|portforward"}[5m]))) > 1
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: 'The API server {{ $labels.instance }} has a p90 latency of {{ $value | humanizeDuration }}.'
      description: >-
        Compare its CPU usage and the store's latency on the API server dashboard. To find slow webhooks, run
        `kubectl get validatingwebhookconfigurations,mutatingwebhookconfigurations`.
  - alert: APIServerRejectingRequests
    expr: >-
      sum by (priority_level, flow_schema)
      (rate(apiserver_flowcontrol_rejected_requests_total{job="apiserver"}[5m])) > 0
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: 'API Priority and Fairness rejects requests at the level {{ $labels.priority_level }}.'
      description: >-
        Clients get 429 responses. To see which clients, run
        `kubectl describe flowschema {{ $labels.flow_schema }}`.
  - alert: APIServiceUnavailable
    expr: max by (name) (aggregator_unavailable_apiservice{job="apiserver"}) == 1
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: 'The APIService {{ $labels.name }} is unavailable.'
      description: >-
        Discovery of its API group fails. Run `kubectl describe apiservice {{ $labels.name }}`.
  - alert: IngressErrors
    expr: >-
      sum by (route) (rate(pybernetes_gateway_requests_total{job="kube-proxy",code=~"5.."}[2m]))
      / sum by (route) (rate(pybernetes_gateway_requests_total{job="kube-proxy"}[2m])) > 0.05
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: '{{ $labels.route }} fails {{ $value | humanizePercentage }} of requests.'
      description: Its backends return 5xx responses, or none is ready. Run `pybernetes why`.

- name: pybernetes-store
  rules:
  - alert: StoreNoLeader
    expr: etcd_server_has_leader{job="etcd"} == 0
    for: 30s
    labels: {severity: critical}
    annotations:
      summary: 'The store member {{ $labels.instance }} has no leader.'
      description: >-
        It cannot reach a quorum, and serves no writes. Run `pybernetes status`, and start the missing
        members. If they are lost, see "Quorum loss" in docs/backup.md.
  - alert: StoreNearQuota
    expr: >-
      etcd_mvcc_db_total_size_in_bytes{job="etcd"} / (etcd_server_quota_backend_bytes{job="etcd"} > 0) > 0.8
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: 'The store member {{ $labels.instance }} is at {{ $value | humanizePercentage }} of its quota.'
      description: >-
        At the quota, writes fail. The API server dashboard counts objects by resource; remove those
        that you do not need with `kubectl delete`.
  - alert: StoreSlowDisk
    expr: >-
      histogram_quantile(0.9, sum by (instance, le)
      (rate(etcd_disk_wal_fsync_duration_seconds_bucket{job="etcd"}[5m]))) > 0.5
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: 'The store member {{ $labels.instance }} has a p90 fsync latency of {{ $value | humanizeDuration }}.'
      description: >-
        Every write waits for the disk. Run `iostat -x 5` on its machine to see whether the disk is busy.

- name: pybernetes-nodes
  rules:
  - alert: NodeNotReady
    expr: max by (node) (kube_node_status_condition{condition="Ready",status="true"}) == 0
    for: 2m
    labels: {severity: critical}
    annotations:
      summary: 'The node {{ $labels.node }} is not Ready.'
      description: It gets no new pods, and its pods are evicted. Run `pybernetes why node/{{ $labels.node }}`.
  - alert: NodePressure
    expr: >-
      max by (node, condition)
      (kube_node_status_condition{condition=~"(Memory|Disk|PID)Pressure",status="true"}) == 1
    for: 2m
    labels: {severity: warning}
    annotations:
      summary: 'The node {{ $labels.node }} has {{ $labels.condition }}.'
      description: It evicts pods to recover. Run `pybernetes why node/{{ $labels.node }}`.

- name: pybernetes-workloads
  rules:
  - alert: PodCrashLooping
    # The container runs between back-offs, and may be Ready then, so look back.
    expr: >-
      max by (namespace, pod, container)
      (max_over_time(kube_pod_container_status_waiting_reason{reason="CrashLoopBackOff"}[5m])) == 1
      and on (namespace, pod) min_over_time(kube_pod_status_ready{condition="true"}[1m]) == 0
      and on (namespace, pod) kube_pod_status_phase{phase="Running"} == 1
    for: 2m
    labels: {severity: warning}
    annotations:
      summary: 'The container {{ $labels.container }} of {{ $labels.namespace }}/{{ $labels.pod }} keeps exiting.'
      description: >-
        For its exit code and last log lines, run `pybernetes why pod/{{ $labels.pod }} -n {{ $labels.namespace }}`.
  - alert: ContainerOOMKilled
    expr: >-
      max by (namespace, pod, container) (kube_pod_container_status_last_terminated_reason{reason="OOMKilled"}) == 1
      and on (namespace, pod, container) increase(kube_pod_container_status_restarts_total[10m]) > 0
    labels: {severity: warning}
    annotations:
      summary: 'The container {{ $labels.container }} of {{ $labels.namespace }}/{{ $labels.pod }} ran out of memory.'
      description: >-
        Raise its memory limit, or reduce its usage. Run
        `pybernetes why pod/{{ $labels.pod }} -n {{ $labels.namespace }}`.
  - alert: PodNotScheduled
    expr: >-
      max by (namespace, pod) (kube_pod_status_phase{phase="Pending"}) == 1
      and on (namespace, pod) kube_pod_info{node=""}
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: 'The pod {{ $labels.namespace }}/{{ $labels.pod }} has no node.'
      description: >-
        For the scheduler's reasons, run `pybernetes why pod/{{ $labels.pod }} -n {{ $labels.namespace }}`.
  - alert: PodNotStarting
    expr: >-
      max by (namespace, pod) (kube_pod_status_phase{phase="Pending"}) == 1
      and on (namespace, pod) kube_pod_info{node!=""}
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: 'The pod {{ $labels.namespace }}/{{ $labels.pod }} has a node, but does not start.'
      description: >-
        It waits for an image, a volume, a ConfigMap, a Secret or an init container. Run
        `pybernetes why pod/{{ $labels.pod }} -n {{ $labels.namespace }}`.
  - alert: PodNotReady
    expr: >-
      max by (namespace, pod) (kube_pod_status_ready{condition="true"}) == 0
      and on (namespace, pod) kube_pod_status_phase{phase="Running"} == 1
      unless on (namespace, pod) max_over_time(kube_pod_container_status_waiting_reason{reason="CrashLoopBackOff"}[5m])
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: 'The pod {{ $labels.namespace }}/{{ $labels.pod }} runs, but is not Ready.'
      description: >-
        Services send it no traffic. Run `pybernetes why pod/{{ $labels.pod }} -n {{ $labels.namespace }}`.
  - alert: DeploymentDegraded
    expr: >-
      max by (namespace, deployment) (kube_deployment_spec_replicas - kube_deployment_status_replicas_available) > 0
      unless on (namespace, deployment) changes(kube_deployment_status_replicas_updated[10m]) > 2
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: 'The Deployment {{ $labels.namespace }}/{{ $labels.deployment }} has too few available pods.'
      description: >-
        Missing pods: {{ $value }}. Run `pybernetes why deployment/{{ $labels.deployment }} -n {{ $labels.namespace }}`.
  - alert: DeploymentRolloutStuck
    expr: >-
      max by (namespace, deployment) (kube_deployment_status_condition{condition="Progressing",status="false"}) == 1
    for: 1m
    labels: {severity: warning}
    annotations:
      summary: 'The rollout of the Deployment {{ $labels.namespace }}/{{ $labels.deployment }} makes no progress.'
      description: >-
        Run `pybernetes why deployment/{{ $labels.deployment }} -n {{ $labels.namespace }}`, or
        `kubectl rollout undo deployment/{{ $labels.deployment }} -n {{ $labels.namespace }}`.
  - alert: StatefulSetDegraded
    expr: >-
      max by (namespace, statefulset) (kube_statefulset_replicas - kube_statefulset_status_replicas_ready) > 0
      unless on (namespace, statefulset) changes(kube_statefulset_status_replicas_updated[10m]) > 2
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: 'The StatefulSet {{ $labels.namespace }}/{{ $labels.statefulset }} has too few ready pods.'
      description: >-
        Missing pods: {{ $value }}. Run `pybernetes why statefulset/{{ $labels.statefulset }} -n {{ $labels.namespace }}`.
  - alert: DaemonSetDegraded
    expr: >-
      max by (namespace, daemonset)
      (kube_daemonset_status_desired_number_scheduled - kube_daemonset_status_number_available) > 0
      unless on (namespace, daemonset) changes(kube_daemonset_status_updated_number_scheduled[10m]) > 2
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: 'The DaemonSet {{ $labels.namespace }}/{{ $labels.daemonset }} has too few available pods.'
      description: >-
        Missing pods: {{ $value }}. Run `pybernetes why daemonset/{{ $labels.daemonset }} -n {{ $labels.namespace }}`.
  - alert: JobFailed
    expr: max by (namespace, job_name) (kube_job_failed{condition="true"}) == 1
    for: 1m
    labels: {severity: warning}
    annotations:
      summary: 'The Job {{ $labels.namespace }}/{{ $labels.job_name }} has failed.'
      description: >-
        The alert ends when you delete the Job. Run `pybernetes why job/{{ $labels.job_name }} -n {{ $labels.namespace }}`.
  - alert: ResourceQuotaExhausted
    expr: >-
      max by (namespace, resourcequota, resource) (kube_resourcequota{type="used"})
      >= (max by (namespace, resourcequota, resource) (kube_resourcequota{type="hard"}) > 0)
    for: 10m
    labels: {severity: info}
    annotations:
      summary: 'The namespace {{ $labels.namespace }} has used up its quota of {{ $labels.resource }}.'
      description: >-
        Requests for more are refused. Run
        `kubectl describe resourcequota {{ $labels.resourcequota }} -n {{ $labels.namespace }}`.
