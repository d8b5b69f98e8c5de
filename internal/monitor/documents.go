package monitor

import (
	"errors"
	"fmt"

	"petiole/internal/broker"
	"petiole/internal/jetstream"
)

// Source says what documents are about. Broker is required.
type Source struct {
	Broker *broker.Server
	Engine *jetstream.Engine // nil without JetStream
	// JetStream returns how the engine is configured.
	JetStream func() JetStreamConfig
	Claims    *Claims // nil without an operator
	// HTTP returns what there is to tell about the HTTP listener; nil: there is none.
	HTTP func() HTTP
	// Cluster is nil if the server is alone.
	Cluster Cluster
	// Edges returns the hub's end of the links, or nil. It may be nil.
	Edges func() Edges
}

// HTTP is what VARZ tells about the HTTP listener: as it is configured, and how often it was
// asked, by endpoint.
type HTTP struct {
	Host       string
	Port       int
	BasePath   string
	SecurePort int
	Requests   map[string]uint64
}

// Documents makes nats-server's documents about a server, for whoever may have them.
type Documents struct {
	o     Source
	usage usage
}

// NewDocuments returns the documents about a server.
func NewDocuments(o Source) *Documents {
	if o.Cluster == nil {
		o.Cluster = alone{}
	}
	d := &Documents{o: o}
	d.usage.sample()
	return d
}

// Get returns the document that the system account's users ask for as
// $SYS.REQ.SERVER.PING.NAME, or for ACCSTATZ as $SYS.REQ.ACCOUNT.PING.STATZ, with the options
// of such a request, in JSON, or none.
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

// Health returns what HEALTHZ says, and a status as in HTTP, which the document leaves to it.
func (d *Documents) Health(opts []byte) (code int, doc any, err error) {
	h, err := d.health(opts)
	if err != nil {
		return 0, nil, err
	}
	code, h.Code = h.Code, 0
	return code, h, nil
}

// system names the system account; empty: there is none.
func (d *Documents) system() string { return d.o.Broker.Settings().SystemAccount }

func (d *Documents) http() HTTP {
	if d.o.HTTP == nil {
		return HTTP{Host: d.o.Broker.Settings().Host, Requests: map[string]uint64{}}
	}
	return d.o.HTTP()
}
