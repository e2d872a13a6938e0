global:
  name: consul
  datacenter: eks
  tls:
    enabled: true
    httpsOnly: true
    caCert:
      secretName: meshkit-ca
      secretKey: tls.crt
  gossipEncryption:
    secretName: meshkit-gossip
    secretKey: key
  acls:
    manageSystemACLs: true
    replicationToken:
      secretName: meshkit-replication-token
      secretKey: token
    agentToken:
      secretName: meshkit-agent-token
      secretKey: token
    dnsToken:
      secretName: meshkit-dns-token
      secretKey: token
  federation:
    enabled: true
    primaryDatacenter: aks
    primaryGateways:
    - 203.0.113.1:443
    primaryRelay: true
server:
  replicas: 3
  serverCert:
    secretName: meshkit-server-cert
  nodeSelector: 'kubernetes.io/os: linux'
meshGateway:
  enabled: true
  replicas: 2
  wanAddress:
    source: Static
    static: gateway.eks.example
    port: 443
    followService: true
  aclToken:
    secretName: meshkit-mesh-gateway-token
    secretKey: token
  nodeSelector: 'kubernetes.io/os: linux'
