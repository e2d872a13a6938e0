# The restrictions of "meshkit lab up --strict". docs/guides/lab.md summarizes them for users.
#
# "validating" and "mutating" are the specs of admission policies, and "binding" has more fields for their bindings.
# "settings" has the values of restrictions that other parts of the cluster enforce.

kube-system:
  source: https://learn.microsoft.com/azure/aks/automatic/aks-automatic-managed-system-node-pools-about
  validating:
    matchConstraints:
      namespaceSelector:
        matchLabels: {kubernetes.io/metadata.name: kube-system}
      resourceRules:
        - {apiGroups: ["*"], apiVersions: ["*"], operations: [CREATE, UPDATE, DELETE], resources: ["*"], scope: Namespaced}
        - {apiGroups: [""], apiVersions: [v1], operations: [CONNECT], resources: [pods/exec, pods/attach, pods/portforward]}
      excludeResourceRules:
        # Kubernetes' controllers write these objects. In the lab, they have the same identity as the user.
        - apiGroups: ["*"]
          apiVersions: ["*"]
          operations: ["*"]
          resources: [controllerrevisions, endpoints, endpointslices, events, replicasets]
        - {apiGroups: [""], apiVersions: [v1], operations: [DELETE], resources: [pods]}
        # Users install the upstream DNS cache themselves, so they can configure it.
        - {apiGroups: [""], apiVersions: [v1], operations: [UPDATE], resources: [configmaps], resourceNames: [node-local-dns]}
    matchConditions:
      - name: not-from-kubernetes
        expression: request.userInfo.username != 'system:apiserver' && !('system:nodes' in request.userInfo.groups)
      - name: not-from-provider
        expression: >-
          !(request.operation in ['CREATE', 'UPDATE'] && request.options.?fieldManager.orValue('') == 'meshkit-lab')
      - name: not-pod-of-controller
        expression: >-
          !(request.kind.kind == 'Pod' && has(object.metadata.ownerReferences))
    validations:
      - expression: "false"
        message: the provider manages the namespace kube-system

pod-security:
  source: https://kubernetes.io/docs/tasks/configure-pod-container/enforce-standards-admission-controller/
  settings:
    apiVersion: pod-security.admission.config.k8s.io/v1
    kind: PodSecurityConfiguration
    defaults: {enforce: restricted, warn: restricted}
    exemptions: {namespaces: [kube-system]}

requests:
  source: https://cloud.google.com/kubernetes-engine/docs/concepts/autopilot-resource-requests
  mutating:
    matchConstraints: &workloads
      namespaceSelector:
        matchExpressions:
          - {key: kubernetes.io/metadata.name, operator: NotIn, values: [kube-system]}
      resourceRules:
        - {apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [pods]}
        - {apiGroups: [batch], apiVersions: [v1], operations: [CREATE], resources: [jobs]}
        - {apiGroups: [apps], apiVersions: [v1], operations: [CREATE, UPDATE], resources: [daemonsets, deployments, statefulsets]}
    reinvocationPolicy: Never
    failurePolicy: Fail
    variables:
      - {name: cpu, expression: "'50m'"}
      - {name: memory, expression: "'52Mi'"}
      - &pod
        name: pod
        expression: "request.kind.kind == 'Pod' ? object.spec : object.spec.template.spec"
      - name: path
        expression: "request.kind.kind == 'Pod' ? '/spec/containers/' : '/spec/template/spec/containers/'"
    mutations:
      # Limits rise too, because Kubernetes refuses a limit below its request.
      - patchType: JSONPatch
        jsonPatch:
          expression: >-
            variables.pod.containers.transformList(index, container,
              !has(container.resources.requests),
              JSONPatch{op: 'add', path: variables.path + string(index) + '/resources/requests', value: {}})
            + variables.pod.containers.transformList(index, container,
              quantity(container.resources.?requests.?cpu.orValue('0')).isLessThan(quantity(variables.cpu)),
              JSONPatch{op: 'add', path: variables.path + string(index) + '/resources/requests/cpu', value: variables.cpu})
            + variables.pod.containers.transformList(index, container,
              quantity(container.resources.?requests.?memory.orValue('0')).isLessThan(quantity(variables.memory)),
              JSONPatch{op: 'add', path: variables.path + string(index) + '/resources/requests/memory', value: variables.memory})
            + variables.pod.containers.transformList(index, container,
              quantity(container.resources.?limits.?cpu.orValue(variables.cpu)).isLessThan(quantity(variables.cpu)),
              JSONPatch{op: 'add', path: variables.path + string(index) + '/resources/limits/cpu', value: variables.cpu})
            + variables.pod.containers.transformList(index, container,
              quantity(container.resources.?limits.?memory.orValue(variables.memory)).isLessThan(quantity(variables.memory)),
              JSONPatch{op: 'add', path: variables.path + string(index) + '/resources/limits/memory', value: variables.memory})

tolerations:
  source: https://learn.microsoft.com/azure/aks/automatic/aks-automatic-managed-system-node-pools-about
  validating:
    matchConstraints: *workloads
    variables: [*pod]
    validations:
      - expression: >-
          !variables.pod.?tolerations.orValue([]).exists(each, each.?key.orValue('') in ['', 'CriticalAddonsOnly'])
        message: wildcard tolerations and tolerations of CriticalAddonsOnly are reserved for system pods

webhooks:
  source: https://github.com/Azure/AKS/blob/master/CHANGELOG.md  # 2026-05-29, for AKS Automatic before 1.36
  validating:
    matchConstraints:
      resourceRules:
        - apiGroups: [admissionregistration.k8s.io]
          apiVersions: ["*"]
          operations: [CREATE, UPDATE]
          resources: [mutatingwebhookconfigurations]
    validations:
      - expression: "false"
        message: the cluster allows no mutating webhooks

service-selectors:
  source: https://learn.microsoft.com/azure/aks/deployment-safeguards
  validating:
    paramKind: {apiVersion: v1, kind: Service}
    matchConstraints:
      namespaceSelector:
        matchExpressions:
          - {key: kubernetes.io/metadata.name, operator: NotIn, values: [kube-system]}
          # This label stands for "az aks safeguards update --excluded-ns".
          - {key: meshkit.dev/lab-excluded, operator: DoesNotExist}
      resourceRules:
        - {apiGroups: [""], apiVersions: [v1], operations: [CREATE, UPDATE], resources: [services]}
    validations:
      - expression: >-
          !has(object.spec.selector) || !has(params.spec.selector)
          || params.metadata.name == object.metadata.name || params.spec.selector != object.spec.selector
        messageExpression: >-
          'same selector as service <' + params.metadata.name + '> in namespace <' + params.metadata.namespace + '>'
  binding:
    # The API server evaluates the policy with each Service of the request's namespace.
    paramRef: {selector: {}, parameterNotFoundAction: Allow}

dns-cache:  # its objects are in dns_cache.yaml
  source: https://github.com/kubernetes/kubernetes/blob/master/cluster/addons/dns/nodelocaldns/nodelocaldns.yaml
  settings: {local_address: 169.254.20.10}

policy-ports:
  source: https://docs.aws.amazon.com/eks/latest/userguide/cni-network-policy.html
  settings: {limit: 24}

nat:  # the defaults of Cloud NAT with static port allocation
  source: https://cloud.google.com/nat/docs/ports-and-addresses
  settings: {ports: 64, opening_s: 30, hold_s: 120}
