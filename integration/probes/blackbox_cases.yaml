# Each case has a module for blackbox_exporter, its equivalent, and targets for both. blackbox_servers.py defines @NAME@.
# A target without a host is on 127.0.0.1. "broken" targets fail in both, and "stricter" ones only in meshkit, with
# that reason. docs/guides/blackbox-exporter.md explains the stricter verdicts.

# These cases use the options of the module with the same name in blackbox_exporter's example configuration.
http_2xx_example:
  blackbox:
    http:
      headers: {Host: shop.test}
      preferred_ip_protocol: ip4
      ip_protocol_fallback: false
      valid_http_versions: [HTTP/1.1]
      fail_if_body_not_matches_regexp: [wel+come]
      fail_if_body_matches_regexp: [out of order]
      fail_if_header_matches: [{header: Set-Cookie, regexp: ., allow_missing: true}]
      fail_if_header_not_matches: [{header: X-Frame-Options, regexp: DENY|SAMEORIGIN}]
  meshkit:
    http:
      headers: ["Host: shop.test"]
      route: {ip: 4}
      checks:
        - {matches: wel+come, not_matches: out of order}
        - {header: Set-Cookie, not_matches: .}
        - {header: X-Frame-Options, matches: DENY|SAMEORIGIN}
  working: ["http://@web@/shop", "http://@web@/moved"]
  broken:
    http://@web@/down: http_status
    http://@web@/sorry: http_body
    http://@web@/blank: http_body
    http://@web@/framed: http_header
    http://@web@/tracking: http_header
    http://[::1]:@web@/: name_no_data
  stricter: {"http://@web@/enter": http_header}
http_with_proxy:
  blackbox: {http: {proxy_url: "http://127.0.0.1:@proxy@", skip_resolve_phase_with_proxy: true}}
  meshkit: {http: {route: {proxy: "http://127.0.0.1:@proxy@"}}}
  working: ["http://@web@/", "https://@valid@/", "http://@web@/upgrade"]
  broken:
    http://@closed@/: http_status
    https://@closed@/: unreachable
    https://@tls12@/: prohibited
    https://@expired@/: tls_expired
http_with_proxy_and_headers:
  blackbox: {http: {proxy_url: "http://127.0.0.1:@guard@", proxy_connect_header: {Proxy-Authorization: [Bearer @secret@]}}}
  meshkit: {http: {route: {proxy: "http://127.0.0.1:@guard@", proxy_auth: {bearer: &secret {file: "@folder@/secret"}}}}}
  working: ["https://@valid@/"]
  broken: {"https://@valid@/down": http_status, "https://@foreign@/": tls_untrusted}
http_post_2xx:
  blackbox: {http: {method: POST, headers: {Content-Type: application/json}, body: '{"order": 1}'}}
  meshkit: {http: {method: POST, headers: ["Content-Type: application/json"], body: '{"order": 1}'}}
  working: ["http://@app@/order", "http://@app@/ordered", "http://@app@/repeated"]
  broken: &not_for_posts {"http://@app@/read": http_status, "http://@closed@/": refused}
http_post_body_file:
  blackbox: {http: {method: POST, body_file: "@folder@/order"}}
  meshkit: {http: {method: POST, body: {file: "@folder@/order"}}}
  working: ["http://@app@/order"]
  broken: *not_for_posts
http_basic_auth_example:
  blackbox: {http: {method: POST, basic_auth: {username: probe, password_file: "@folder@/secret"}}}
  meshkit: {http: {method: POST, auth: {user: probe, password: *secret}}}
  working: ["http://@web@/basic"]
  broken: &other_login {"http://@web@/changed": http_status, "http://@web@/bearer": http_status}
http_json_cel_match:
  blackbox: {http: {fail_if_body_json_not_matches_cel: "body.state == 'up' && body.version.startsWith('v')"}}
  meshkit: {http: {checks: [{json: state, equals: up}, {json: version, matches: ^v}]}}
  working: ["http://@web@/json/up"]
  broken: {"http://@web@/json/down": http_body, "http://@web@/json/old": http_body, "http://@web@/": http_body}
http_2xx_oauth_client_credentials:
  blackbox:
    http:
      valid_status_codes: [200, 201]
      oauth2: {token_url: "http://127.0.0.1:@app@/token", client_id: probe, client_secret: "@secret@"}
  meshkit:
    http:
      statuses: [200, 201]
      auth: {oauth2: {token_url: "http://127.0.0.1:@app@/token", client_id: probe, client_secret: *secret}}
  working: ["https://@valid@/bearer", "http://@web@/created"]
  broken: {"http://@web@/basic": http_status, "http://@web@/down": http_status}
  stricter: {"https://@valid@/away": http_status}
http_custom_ca_example:
  blackbox: {http: {tls_config: {ca_file: "@folder@/foreign/ca"}}}
  meshkit: {http: {roots: {file: "@folder@/foreign/ca"}}}
  working: ["https://@foreign@/"]
  broken: {"https://@valid@/": tls_untrusted, "https://@web@/": tls_garbage}
http_gzip:
  blackbox: {http: {compression: gzip}}
  meshkit: {http: {checks: &gzip [{header: Content-Encoding, equals: gzip}, {matches: ""}]}}
  working: ["http://@app@/packed"]
  broken: {"http://@web@/gzip": http_header, "http://@app@/damaged": http_garbage, "http://@app@/cut": http_garbage}
  stricter: {"http://@app@/unmarked": http_header}
http_gzip_with_accept_encoding:
  blackbox: {http: {compression: gzip, headers: {Accept-Encoding: gzip}}}
  meshkit: {http: {checks: *gzip, headers: ["Accept-Encoding: gzip"]}}
  working: ["http://@web@/gzip"]
  broken: {"http://@web@/": http_header, "http://@app@/damaged": http_garbage}
http_with_header_from_files:
  blackbox: {http: {http_headers: {X-Api-Key: {files: ["@folder@/secret"]}}}}
  meshkit: {http: {auth: {headers: {X-Api-Key: *secret}}}}
  working: ["http://@web@/key"]
  broken: *other_login
tls_connect:
  blackbox: {tcp: {tls: true}}
  meshkit: {tls: {}}
  working: ["@valid@"]
  broken: {"@expired@": tls_expired, "@misnamed@": tls_wrong_name, "@foreign@": tls_untrusted, "@web@": tls_garbage}
tcp_connect_example:
  blackbox: {tcp: {}}
  meshkit: {tcp: {}}
  working: ["@web@"]
  broken: {"@closed@": refused, "@dropping@": timeout_connect}
imap_starttls:
  blackbox:
    tcp:
      query_response:
        - {expect: '^\* OK', send: "a STARTTLS\r"}
        - {expect: ^a OK, starttls: true}
        - {send: "b CAPABILITY\r"}
        - {expect: IMAP4}
  meshkit: {tls: {starttls: imap, steps: [{send: "b CAPABILITY\r\n"}, {expect: IMAP4}]}}
  working: ["@imap_valid@"]
  broken: {"@imap_expired@": tls_expired, "@imap_plain@": tls_missing, "@smtp_valid@": wrong_protocol}
smtp_starttls:
  blackbox:
    tcp:
      query_response:
        - {expect: ^220, send: "EHLO probe.test\r"}
        - {expect: "^250 ", send: "STARTTLS\r"}
        - {expect: ^220, starttls: true}
        - {send: "EHLO probe.test\r"}
        - {expect: ^250.AUTH, send: "QUIT\r"}
  meshkit: {tls: {starttls: smtp, steps: [{send: "EHLO probe.test\r\n"}, {expect: ^250.AUTH}, {send: "QUIT\r\n"}]}}
  working: ["@smtp_valid@"]
  broken: {"@smtp_expired@": tls_expired, "@smtp_plain@": tls_missing}
postgresql:
  blackbox: {tcp: {query_response: [{send: !!binary AAAACATSFi8=}, {expect_bytes: S, starttls: true}]}}
  meshkit: {tls: {starttls: postgres}}
  working: ["@pg_valid@"]
  broken: {"@pg_expired@": tls_expired, "@pg_plain@": tls_missing}
irc_banner_example:
  blackbox: {tcp: {query_response: [{send: "NICK probe\r"}, {expect: 'PING :(\S+)', send: "PONG ${1}\r"}, {expect: " 001 "}]}}
  meshkit: {tcp: {steps: [{send: "NICK probe\r\n"}, {expect: 'PING :(\S+)'}, {send: "PONG ${1}\r\n"}, {expect: " 001 "}]}}
  working: ["@irc@"]
  broken: {"@irc_full@": reply_unexpected, "@irc_taken@": reply_unexpected}
rabbitmq:
  blackbox: {tcp: {tls: true, tls_config: {ca_file: "@folder@/ca"}, query_response: &query [{send: "PROBE!\r"}, {expect: AMQP}]}}
  meshkit: {tls: {roots: {file: "@folder@/ca"}, steps: &steps [{send: "PROBE!\r\n"}, {expect: AMQP}]}}
  working: ["@amqp_valid@"]
  broken: {"@amqp_foreign@": tls_untrusted, "@valid@": reply_unexpected}
rabbitmq_insecure:
  blackbox: {tcp: {tls: true, tls_config: {insecure_skip_verify: true}, query_response: *query}}
  meshkit: {tls: {verify: none, steps: *steps}}
  working: ["@amqp_foreign@", "@amqp_expired@"]
  broken: {"@web@": tls_garbage, "@valid@": reply_unexpected}
icmp_example:
  blackbox: {icmp: {preferred_ip_protocol: ip4, ip_protocol_fallback: false, source_ip_address: 127.0.0.7}}
  meshkit: {icmp: {route: {ip: 4, source: 127.0.0.7}}}
  working: [127.0.0.1]
  broken: {"::1": name_no_data, 127.255.255.255: prohibited}
dns_udp_example:
  blackbox:
    dns:
      query_name: shop.test
      query_type: A
      valid_rcodes: [NOERROR]
      validate_answer_rrs: {fail_if_not_matches_regexp: ['IN\sA\s192\.'], fail_if_none_matches_regexp: ['2\.1$']}
      validate_authority_rrs: {fail_if_matches_regexp: [internal]}
      validate_additional_rrs: {fail_if_matches_regexp: ['\s10\.']}
  meshkit:
    dns:
      name: shop.test
      rcodes: [NOERROR]
      checks:
        - {all_match: 'IN A 192\.', matches: '2\.1$'}
        - {section: authority, not_matches: internal}
        - {section: additional, not_matches: ' 10\.'}
  working: ["@dns@"]
  broken: {"@dns_mixed@": dns_answer, "@dns_leaking@": dns_answer, "@dns_empty@": name_no_data}
dns_soa:
  blackbox: {dns: {query_name: shop.test, query_type: SOA}}
  meshkit: {dns: {name: shop.test, type: SOA}}
  working: ["@dns_soa@"]
  broken: {"@dns_missing@": name_not_found, "@dns_refusing@": dns_refused}
  stricter: {"@dns_empty@": name_no_data}
dns_tcp_example:
  blackbox: {dns: {query_name: shop.test, transport_protocol: tcp, preferred_ip_protocol: ip4}}
  meshkit: {dns: {name: shop.test, type: ANY, transport: tcp, route: {ip: 4}}}
  working: ["@tcp_dns@"]
  broken: {"@tcp_dns_refusing@": dns_refused, "@closed@": refused}

# The example configuration doesn't use these options.
redirects:
  blackbox: {http: {fail_if_not_ssl: true}}
  meshkit: {http: {checks: [{https: true}]}}
  working: ["http://@web@/upgrade", "https://@valid@/enter"]
  broken: {"https://@valid@/loop": http_redirects, "http://@web@/moved": tls_missing}
  stricter: {"https://@valid@/detour": tls_missing}
client_certificate:
  blackbox: {http: {tls_config: {cert_file: "@folder@/valid/cert.pem", key_file: "@folder@/valid/key.pem"}}}
  meshkit: {http: {client: {cert: {file: "@folder@/valid/cert.pem"}, key: {file: "@folder@/valid/key.pem"}}}}
  working: ["https://@mutual@/"]
  broken: {"https://@mutual@/down": http_status, "https://@expired@/": tls_expired}
tls_versions:
  blackbox: {tcp: {tls: true, tls_config: {min_version: TLS13}}}
  meshkit: {tls: {tls_versions: [1.3]}}
  working: ["@valid@"]
  broken: {"@tls12@": tls_alert, "@closed@": refused}
dns_codes:
  blackbox: {dns: {query_name: shop.test, query_type: A, valid_rcodes: [NXDOMAIN]}}
  meshkit: {dns: {name: shop.test, rcodes: [NXDOMAIN]}}
  working: ["@dns_missing@"]
  broken: {"@dns@": dns_answer, "@dns_refusing@": dns_refused}
