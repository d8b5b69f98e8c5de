package monitor

import (
	"maps"
	"slices"
	"time"

	"petiole/internal/nats/broker"
	"petiole/internal/nats/websocket"
)

// portVarz holds what the blocks for WebSocket and MQTT in VARZ have in common.
type portVarz struct {
	Host        string    `json:"host,omitempty"`
	Port        int       `json:"port,omitempty"`
	NoAuthUser  string    `json:"no_auth_user,omitempty"`
	AuthTimeout float64   `json:"auth_timeout,omitempty"` // in seconds
	TLSMap      bool      `json:"tls_map,omitempty"`
	Pinned      []string  `json:"tls_pinned_certs,omitempty"`
	NotAfter    time.Time `json:"tls_cert_not_after,omitzero"`
}

type webSocketVarz struct {
	portVarz
	Advertise        string             `json:"advertise,omitempty"`
	JWTCookie        string             `json:"jwt_cookie,omitempty"`
	HandshakeTimeout time.Duration      `json:"handshake_timeout,omitempty"`
	NoTLS            bool               `json:"no_tls,omitempty"`
	SameOrigin       bool               `json:"same_origin,omitempty"`
	Origins          []websocket.Origin `json:"allowed_origins,omitempty"`
	Compression      bool               `json:"compression,omitempty"`
}

// MQTTConfig holds the configured limits of MQTT that VARZ shows. Zero stands for the default.
type MQTTConfig struct {
	AckWait       time.Duration `json:"ack_wait,omitempty"`
	MaxAckPending int           `json:"max_ack_pending,omitempty"`
}

type mqttVarz struct {
	portVarz
	MQTTConfig
	TLSTimeout float64 `json:"tls_timeout,omitempty"` // in seconds
}

func (d *Documents) portVarz(connType string, o *broker.ListenerOptions) portVarz {
	doc := portVarz{
		Host: o.Host, Port: o.Port, NoAuthUser: o.NoAuthUser, AuthTimeout: o.AuthTimeout.Seconds(),
		TLSMap: o.TLSOptions.MapUsers, Pinned: slices.Sorted(maps.Keys(o.TLSOptions.Pinned)),
	}
	if addr := d.o.Broker.ListenAddr(connType); addr != nil {
		doc.Port = addr.Port
	}
	if conf := o.TLS; conf != nil {
		if conf.GetConfigForClient != nil { // the certificate may have been renewed
			if now, _ := conf.GetConfigForClient(nil); now != nil {
				conf = now
			}
		}
		if len(conf.Certificates) > 0 && conf.Certificates[0].Leaf != nil {
			doc.NotAfter = conf.Certificates[0].Leaf.NotAfter
		}
	}
	return doc
}

// addPorts adds the ports for WebSocket and MQTT to VARZ.
func (d *Documents) addPorts(doc *varz, set *broker.Settings) {
	if o := set.WebSocket; o != nil {
		doc.WebSocketURLs = d.o.Broker.WebSocketURLs()
		doc.WebSocket = &webSocketVarz{
			portVarz:  d.portVarz(broker.ConnWebSocket, &o.ListenerOptions),
			Advertise: o.Advertise, JWTCookie: o.JWTCookie, HandshakeTimeout: o.HandshakeTimeout, NoTLS: o.TLS == nil,
			SameOrigin: o.Upgrade.SameOrigin, Origins: o.Upgrade.Origins, Compression: o.Upgrade.Compression,
		}
	}
	if o := set.MQTT; o != nil && d.o.MQTT != nil {
		doc.MQTT = &mqttVarz{d.portVarz(broker.ConnMQTT, o), d.o.MQTT(), o.TLSOptions.Timeout.Seconds()}
	}
}
