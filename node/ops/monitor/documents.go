package monitor

import (
	"errors"
	"fmt"

	"petiole/internal/jetstream"
	"petiole/internal/nats/broker"
	"petiole/sync/leafnode"
)

// ServerParts holds the parts of the server that the documents describe. Broker is required.
type ServerParts struct {
	Broker *broker.Server
	Engine *jetstream.Engine // nil without JetStream
	// JetStream returns the engine's configuration.
	JetStream func() JetStreamConfig
	Claims    *Claims // nil without an operator
	// HTTP describes the HTTP listener. It is nil if there is none.
	HTTP func() HTTP
	// Cluster is nil for a single server.
	Cluster Cluster
	// Edges returns the edges that are connected to this hub, or nil if the server accepts none.
	// The field itself may be nil too.
	Edges func() Edges
	// Leafs holds the connections to nats-servers. If it is nil, LeafConfig is not called.
	Leafs      *leafnode.Server
	LeafConfig func() LeafConfig
	// MQTT is called only if the broker has a port for MQTT. It may be nil.
	MQTT func() MQTTConfig
}

// HTTP is the part of VARZ about the HTTP listener: its configuration, and request counts by
// endpoint.
type HTTP struct {
	Host       string
	Port       int
	BasePath   string
	SecurePort int
	Requests   map[string]uint64
}

// Documents builds nats-server's monitoring documents. It does not check who may see them.
type Documents struct {
	o     ServerParts
	usage usage
}

// NewDocuments returns the documents about a server.
func NewDocuments(o ServerParts) *Documents {
	if o.Cluster == nil {
		o.Cluster = standalone{}
	}
	d := &Documents{o: o}
	d.usage.sample()
	return d
}

// Get returns the document that $SYS.REQ.SERVER.PING.NAME would return. ACCSTATZ stands for
// $SYS.REQ.ACCOUNT.PING.STATZ. opts holds the request's options in JSON, or is empty.
func (d *Documents) Get(name string, opts []byte) (any, error) {
	if name == "ACCSTATZ" {
		doc, err := d.accountStatz("PING", opts)
		if errors.Is(err, errSilent) {
			err = nil
		}
		return doc, err
	}
	request := serverRequests[name]
	if request == nil {
		return nil, fmt.Errorf("there is no document %s", name)
	}
	return request(d, opts)
}

// Health returns the HEALTHZ document and its HTTP status. The document itself omits the status
// code.
func (d *Documents) Health(opts []byte) (code int, doc any, err error) {
	h, err := d.health(opts)
	if err != nil {
		return 0, nil, err
	}
	code, h.Code = h.Code, 0
	return code, h, nil
}

// system returns the name of the system account, or "".
func (d *Documents) system() string { return d.o.Broker.Settings().SystemAccount }

func (d *Documents) http() HTTP {
	if d.o.HTTP == nil {
		return HTTP{Host: d.o.Broker.Settings().Host, Requests: map[string]uint64{}}
	}
	return d.o.HTTP()
}
