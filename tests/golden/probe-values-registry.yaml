image: registry.example/envoy:v1.36.4
imageConsul: registry.example/consul:1.22.7
imagePullPolicy: Always
imagePullSecrets:
- name: registry
service: mesh-probe-aks
datacenter: aks
consulName: consul
caCert:
  secretName: meshkit-ca
  secretKey: tls.crt
aclToken:
  secretName: meshkit-probe-token
  secretKey: token
upstreams:
- service: mesh-probe-eks
  datacenter: eks
  port: 9102
- service: mesh-probe-gke
  datacenter: gke
  port: 9103
agent:
  archive: mesh-probe-agent-0123456789ab
  federation: mesh
keeper:
  archive: ''
  primary: aks
  gateway:
    followService: true
    registers: true
    aclToken:
      secretName: meshkit-mesh-gateway-token
      secretKey: token
