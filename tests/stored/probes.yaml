probes:
  - {name: links, layers: [network, gateway, rpc, mesh], expect: loss<1%}
  - {name: page, http: {url: "https://shop.example/health", contains: ok}}
  - {name: nightly, tcp: {host: db.example, port: 5432}, every: 24h}
