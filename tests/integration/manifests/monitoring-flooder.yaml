# A user with few seats, for test_monitoring_alerts.py.
apiVersion: flowcontrol.apiserver.k8s.io/v1
kind: PriorityLevelConfiguration
metadata: {name: tight}
spec:
  type: Limited
  limited: {nominalConcurrencyShares: 1, borrowingLimitPercent: 0, limitResponse: {type: Reject}}
---
apiVersion: flowcontrol.apiserver.k8s.io/v1
kind: FlowSchema
metadata: {name: tight}
spec:
  priorityLevelConfiguration: {name: tight}
  matchingPrecedence: 100
  rules:
    - subjects: [{kind: User, user: {name: flooder}}]
      resourceRules: [{verbs: [create], apiGroups: [""], resources: [configmaps], namespaces: [shop]}]
