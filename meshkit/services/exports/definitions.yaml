# The schemas and columns of the Multi-Cluster Services API (KEP-1645). definitions.py turns each kind into a CRD.
ServiceExport:
  shortNames: [svcex, svcexport]
  columns:
    - {name: Valid, type: string, jsonPath: '.status.conditions[?(@.type=="Valid")].reason'}
    - {name: Ready, type: string, jsonPath: '.status.conditions[?(@.type=="Ready")].status'}
    - {name: Conflict, type: string, jsonPath: '.status.conditions[?(@.type=="Conflict")].reason'}
    - {name: Limited, type: string, jsonPath: '.status.conditions[?(@.type=="Limited")].reason'}
    - {name: Age, type: date, jsonPath: .metadata.creationTimestamp}
  schema:
    description: Makes the Service with this name available to the same namespace in all clusters.
    type: object
    properties:
      spec:
        type: object
        properties:
          exportedLabels:
            description: Labels for the ServiceImports.
            type: object
            additionalProperties: {type: string}
          exportedAnnotations:
            description: Annotations for the ServiceImports.
            type: object
            additionalProperties: {type: string}
      status:
        type: object
        properties:
          conditions: &conditions
            type: array
            items:
              type: object
              required: [type, status]
              properties:
                type: {type: string}
                status: {type: string}
                reason: {type: string}
                message: {type: string}
                observedGeneration: {type: integer}
                lastTransitionTime: {type: string, format: date-time}

ServiceImport:
  shortNames: [svcim, svcimport]
  columns:
    - {name: Type, type: string, jsonPath: .spec.type}
    - {name: IP, type: string, jsonPath: '.spec.ips[0]'}
    - {name: Age, type: date, jsonPath: .metadata.creationTimestamp}
  schema:
    description: A Service that at least one cluster exports. Only the controller writes it.
    type: object
    properties:
      spec:
        type: object
        required: [type, ports]
        properties:
          type: {type: string, enum: [ClusterSetIP, Headless]}
          ips: {type: array, items: {type: string}}
          ipFamilies: {type: array, items: {type: string}}
          ports:
            type: array
            items:
              type: object
              required: [port]
              properties:
                name: {type: string}
                port: {type: integer}
                protocol: {type: string}
                appProtocol: {type: string}
          sessionAffinity: {type: string}
          sessionAffinityConfig:
            type: object
            properties:
              clientIP: {type: object, properties: {timeoutSeconds: {type: integer}}}
          internalTrafficPolicy: {type: string}
          trafficDistribution: {type: string}
      status:
        type: object
        properties:
          clusters:
            type: array
            items: {type: object, properties: {cluster: {type: string}}}
          endpointSliceObjects: {type: string}
          conditions: *conditions
