package config

import (
	"crypto/tls"
	"fmt"
	"reflect"
	"strings"
	"testing"
)

func TestCluster(t *testing.T) {
	cfg, err := Load(write(t, "x.conf", `
cluster {
  name: north, listen: "10.0.0.1:6300", cluster_advertise: "n1.example:6300", pool_size: 3, nodes: [n1, n2, n3]
  authorization { user: route, password: "s3cret", timeout: 2 }
  routes: [ "nats-route://route:s3cret@n1:6300", nats://n2:6222, "n3" ]
}`), Hub)
	if err != nil {
		t.Fatal(err)
	}
	want := &Cluster{
		Name: "north", Nodes: []string{"n1", "n2", "n3"},
		Host: "10.0.0.1", Port: 6300, Advertise: "n1.example:6300", User: "route", Password: "s3cret",
		Routes: []Route{{"n1:6300", "route", "s3cret"}, {"n2:6222", "", ""}, {"n3:6222", "", ""}},
	}
	if !reflect.DeepEqual(cfg.Cluster, want) {
		t.Errorf("%+v, want %+v", cfg.Cluster, want)
	}
	if len(cfg.Warnings) != 2 {
		t.Errorf("%v", cfg.Warnings)
	}
}

func TestWrongClusters(t *testing.T) {
	for text, want := range map[string]string{
		`cluster { routes: [ "nats-route://u:hidden@a:b" ] }`:                       "bad value; accepted: " + routesAccepted,
		`cluster { routes: "http://a:1" }`:                                          "bad value",
		`cluster { authorization { user: u } }`:                                     "user or password is missing",
		`cluster { authorization { token: t } }`:                                    "use user and password",
		`cluster { advertise: ":1" }`:                                               `accepted: "host:port"`,
		`cluster { tls { cert_file: "no.pem", key_file: "x", ca_file: "y" } }`:      "cannot read no.pem",
		`cluster { port: -1, advertise: a }`:                                        "a host if the listener has a fixed port",
		`cluster { nodes: [a, b, a] }`:                                              `"a" appears twice`,
		`cluster { nodes: ["a b"] }`:                                                "a list of server names",
		`jetstream: true, cluster { name: x }`:                                      "server_name is missing",
		`server_name: a, cluster { nodes: [a] }`:                                    "its JetStream is off",
		`cluster { permissions { import: a } }`:                                     "not supported",
		`jetstream { limits { duplicate_window: "1m" } }`:                           "not supported",
		`jetstream { domain: "a.b" }`:                                               "without blanks, dots, quotes or wildcards",
		`gateway { port: 7222 }`:                                                    "name is missing",
		`cluster { name: x }, gateway { name: y }`:                                  `"y" differs from cluster.name "x"`,
		`gateway { name: x, gateways: [{ name: y }] }`:                              "name or urls is missing",
		`gateway { name: x, gateways: [{ name: y, url: "nats://u:hidden@a:b" }] }`:  "bad value",
		`gateway { name: x, gateways: [{ name: y, url: a }, { name: y, url: b }] }`: `"y" appears twice`,
		`edges { advertise: ["a:1", "quic://b"] }`:                                  `bad value "quic://b"`,
		`jetstream: true, gateway { name: x }`:                                      "server_name is missing",
		`cluster { nam: x }`:                                                        `did you mean "name"?`,
		`cluster { permissions { import: "a" } }`:                                   "nodes of a cluster trust each other",
		`cluster { tls { cert_file: "no.pem", key_file: "x" } }`:                    "cannot read no.pem",
	} {
		_, err := Load(write(t, "x.conf", text), Hub)
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hidden") {
			t.Errorf("%s: %v, want %q", text, err, want)
		}
	}
}

// TestGateway loads the file of a node in a super-cluster, written as for nats-server: all clusters
// share one list of gateways, which includes the node's own cluster.
func TestGateway(t *testing.T) {
	cfg, err := Load(write(t, "x.conf", `
server_name: e1, server_tags: ["AZ:1", ssd, SSD]
jetstream { store_dir: x, unique_tag: "AZ:", max_outstanding_catchup: 64MB }
cluster { listen: "127.0.0.1:6222", routes: [nats://e2:6222] }
gateway {
  name: east, port: 7333, advertise: e1.example, reject_unknown_cluster: true, connect_retries: 3
  authorization { user: gw, password: s3cret }
  gateways: [
    { name: east, url: "nats://e1:7333" }
    { name: west, url: "nats://u:p@w1:7444", urls: ["w2"] }
  ]
}`), Hub)
	if err != nil {
		t.Fatal(err)
	}
	want := &Gateway{
		Name: "east", RejectUnknown: true,
		Host: AllAddresses, Port: 7333, Advertise: "e1.example:7333", User: "gw", Password: "s3cret",
		Remotes: []RemoteGateway{{Name: "west", Routes: []Route{{"w1:7444", "u", "p"}, {"w2:7222", "", ""}}}},
	}
	if !reflect.DeepEqual(cfg.Gateway, want) {
		t.Errorf("%+v, want %+v", cfg.Gateway, want)
	}
	if w := cfg.Exposure(); len(w) != 1 || !strings.Contains(w[0], "gateway { tls }") {
		t.Errorf("exposure: %q", w)
	}
	if cfg.Cluster.Name != "east" || cfg.JetStream.UniqueTag != "az:" || !reflect.DeepEqual(cfg.Tags, []string{"az:1", "ssd"}) || len(cfg.Warnings) != 2 {
		t.Errorf("cluster %q, unique tag %q, tags %q, warnings %v", cfg.Cluster.Name, cfg.JetStream.UniqueTag, cfg.Tags, cfg.Warnings)
	}
}

// The file has the shape that the NATS Helm chart renders.
func TestClusterWithSystemAuthorities(t *testing.T) {
	cert, key := pems(t)
	t.Setenv("SERVER_NAME", "nats-0")
	cfg, err := Load(write(t, "nats.conf", fmt.Sprintf(`{
  "cluster": {
    "name": "nats", "no_advertise": true, "port": 6222, "authorization": { "user": "node", "password": "s3cret" },
    "routes": ["tls://nats-0.nats-headless:6222", "tls://nats-1.nats-headless:6222", "tls://nats-2.nats-headless:6222"],
    "tls": { "cert_file": %q, "key_file": %q, "verify": true }
  },
  "http_port": 8222,
  "jetstream": { "domain": "hub", "limits": { "max_ha_assets": 2000 }, "max_file_store": 10Gi, "max_memory_store": 0, "store_dir": "/data" },
  "lame_duck_duration": "30s", "lame_duck_grace_period": "10s", "pid_file": "/var/run/nats/nats.pid", "port": 4222,
  "server_name": $SERVER_NAME
}`, cert, key)), Hub)
	if err != nil {
		t.Fatal(err)
	}
	if c, err := cfg.Cluster.TLS.Read(); err != nil || c.RootCAs != nil || c.ClientCAs != nil || c.ClientAuth != tls.RequireAndVerifyClientCert {
		t.Errorf("%+v, %v: want mutual verification by the system's authorities", c, err)
	}
	if w := cfg.Exposure(); len(w) > 0 {
		t.Errorf("warnings %q", w)
	}
}

func TestPortsBetweenHubsNeedALogin(t *testing.T) {
	cert, key := pems(t)
	pair := fmt.Sprintf("cert_file: %q, key_file: %q", cert, key)
	for keys, valid := range map[string]bool{
		"port: 6222":                                       false,
		`listen: "192.0.2.1:6222"`:                         false,
		"authorization {}":                                 false,
		"tls { " + pair + " }":                             false, // any public authority would do
		`listen: "127.0.0.1:6222"`:                         true,
		`listen: "[::1]:6222"`:                             true,
		"host: localhost":                                  true,
		"authorization { user: n, password: p }":           true,
		fmt.Sprintf("tls { %s, ca_file: %q }", pair, cert): true,
	} {
		for _, block := range []string{"cluster", "gateway"} {
			_, err := Load(write(t, "x.conf", block+" { name: c, "+keys+" }"), Hub)
			if valid != (err == nil) || !valid && !strings.Contains(err.Error(), "anyone who reaches") {
				t.Errorf("%s { %s }: %v", block, keys, err)
			}
		}
	}
}
