package config

import (
	"reflect"
	"strings"
	"testing"
	"time"

	"petiole/internal/nats/websocket"
)

func TestWebSocket(t *testing.T) {
	cfg, err := Load(write(t, "x.conf", `
		authorization { users: [{ user: guest, allowed_connection_types: websocket }] }
		ws {
			listen: "127.0.0.1:8080", no_tls: true, advertise: plant.example, compress: true, no_auth_user: guest
			origins: ["https://App.example", "http://[::1]:81/page"], token_cookie: t, headers { X-Plant: 7 }
			handshake_timeout: 3, ping_interval: "20s", authorization { timeout: 0.5 }
		}`), Edge)
	if err != nil || len(cfg.Warnings) > 0 {
		t.Fatal(err, cfg)
	}
	want := &WebSocket{
		Host: "127.0.0.1", Port: 8080, NoAuthUser: "guest", AuthTimeout: time.Second / 2,
		NoTLS: true, Advertise: "plant.example:8080", Compression: true, TokenCookie: "t", Headers: map[string]string{"X-Plant": "7"},
		Origins: []websocket.Origin{"https://app.example:443", "http://[::1]:81"}, HandshakeTimeout: 3 * time.Second, PingInterval: 20 * time.Second,
	}
	if !reflect.DeepEqual(cfg.WebSocket, want) {
		t.Errorf("got %+v, want %+v", cfg.WebSocket, want)
	}
}

func TestMQTT(t *testing.T) {
	cfg, err := Load(write(t, "x.conf", `mqtt {
		port: 1883, authentication { username: plc, pass: p }, ackwait: "1m", max_inflight: 10, receive_maximum: 20, max_topic_aliases: 0
		max_keepalive: "60s", api_timeout: "2s", consumer_auto_cleanup: "24h", reject_qos2_publish: true, downgrade_qos2_subscribe: true
		max_sessions: 30, max_queued: 40, max_queue_store: 1MB, max_retained_store: 2MB, stream_replicas: 1
	}`), Edge)
	if err != nil || len(cfg.Warnings) > 0 || !cfg.JetStream.Enabled {
		t.Fatal(err, cfg)
	}
	want := MQTT{
		Port: 1883, User: "plc", Password: "p",
		AckWait: time.Minute, MaxAckPending: 10, ReceiveMaximum: 20, MaxTopicAliases: -1, MaxKeepAlive: time.Minute, Timeout: 2 * time.Second,
		SessionExpiry: 24 * time.Hour, RejectQoS2: true, DowngradeQoS2: true,
		MaxSessions: 30, MaxQueued: 40, MaxQueueStore: 1 << 20, MaxRetainedStore: 2 << 20, Replicas: 1,
	}
	if !reflect.DeepEqual(*cfg.MQTT, want) {
		t.Errorf("got %+v, want %+v", *cfg.MQTT, want)
	}
}

// TestPortMistakes covers errors, warnings and what `check` says about open ports.
func TestPortMistakes(t *testing.T) {
	const ws = "websocket { port: 80, no_tls: true, "
	for text, want := range map[string]string{
		"websocket { port: 80 }":                    "websocket requires TLS configuration",
		"websocket { no_tls: true }":                "has no effect without a port",
		ws + "origin: app.example }":                `bad value "app.example"`,
		ws + `origin: "app.example" }`:              "bad value",
		ws + "headers { Sec-WebSocket-Accept: x }}": "the handshake needs this header",
		ws + `headers { X: "a\r\nb" }}`:             "one line of text",
		ws + "jwt_cookie: jwt }":                    "needs an operator",
		ws + "no_auth_user: u }":                    `there is no user "u"`,
		ws + "authorization { user: u } }":          "user without password",

		`http: "0.0.0.0:8222", http_login: never`:  "anyone who reaches port 8222",
		"mqtt { port: 1883 }, jetstream: false":    "JetStream, which is off",
		"mqtt { port: 1883, stream_replicas: 3 }":  "has no effect",
		"mqtt { port: 1883, max_inflight: 65536 }": "at most 65535",

		ws + "authorization { token: t } }, authorization { users: [{ user: u, password: p }] }": "exclude a list of users",
	} {
		cfg, err := Load(write(t, "x.conf", text), Edge)
		if err == nil {
			err = &Error{Problems: append(cfg.Warnings, &Problem{What: strings.Join(cfg.Exposure(), "\n")})}
		}
		if !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", text, err, want)
		}
	}
}
