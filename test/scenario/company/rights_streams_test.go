package company

import (
	"fmt"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

// The hub has two streams with one message each. Shops may read FILES, and have no right to SAFE.

var fileRights = []string{"$JS.API.CONSUMER.CREATE.FILES.>", "$JS.API.CONSUMER.MSG.NEXT.FILES.>", "$JS.API.DIRECT.GET.FILES"}

func (r *rights) createFiles() {
	r.files = map[string]*message{}
	for name, subject := range map[string]string{"FILES": "open.file", "SAFE": "open.safe"} {
		r.files[name] = r.c.message(r.c.hub(), subject, 0)
		cfg := jetstream.StreamConfig{Name: name, Subjects: []string{subject}, AllowDirect: true, AllowRollup: true, Replicas: len(r.c.hubs)}
		r.c.insist("create "+name, func() error {
			return r.c.visit(r.c.hub(), func(cl *client) error {
				_, err := cl.js.CreateStream(cl.ctx, cfg)
				if err == nil {
					_, err = cl.js.Publish(cl.ctx, subject, r.files[name].payload, jetstream.WithMsgID(name))
				}
				return err
			})
		})
	}
}

// readFiles makes a shop's client read a stream of the hub.
func (r *rights) readFiles(a args) {
	shop, stream := r.c.machine(a["shop"]), a["stream"]
	r.c.spawn(func() {
		r.c.visit(shop, func(cl *client) error {
			inbox := cl.NewInbox()
			name, deliver := inbox[len(nats.InboxPrefix):], ""
			cl.Subscribe(inbox, func(m *nats.Msg) {
				if r.c.identify(m.Data) == r.files["SAFE"] {
					r.c.report("rights", leaked("%s has read SAFE", shop.Name))
				}
			})
			if a["by"] == "push" {
				deliver = inbox
			}
			if a["by"] == "get" {
				cl.PublishRequest("$JS.hub.API.DIRECT.GET."+stream, inbox, []byte(`{"seq":1}`))
			} else { // the client goes on after a refusal
				const config = `{"stream_name":%q,"config":{"name":%q,"ack_policy":"none","deliver_subject":%q,"num_replicas":1,"mem_storage":true}}`
				cl.Request("$JS.hub.API.CONSUMER.CREATE."+stream+"."+name, fmt.Appendf(nil, config, stream, name, deliver), transit)
				cl.PublishRequest("$JS.hub.API.CONSUMER.MSG.NEXT."+stream+"."+name, inbox, nil)
			}
			return cl.wait(time.Second)
		})
	})
}

// purgeSafe makes a shop's client try to empty SAFE.
func (r *rights) purgeSafe(a args) {
	const purge = "STREAM.PURGE.SAFE"
	shop := r.c.machine(a["shop"])
	r.c.spawn(func() {
		r.c.visit(shop, func(cl *client) error {
			switch a["by"] {
			case "request":
				cl.PublishRequest("$JS.hub.API."+purge, cl.NewInbox(), nil)
			case "rollup":
				cl.PublishMsg(&nats.Msg{Subject: "open.safe", Header: nats.Header{"Nats-Rollup": {"all"}}})
			default: // the shop answers a request whose reply subject is the hub's API
				cl.Subscribe("open.purge", func(m *nats.Msg) { m.Respond(nil) })
				cl.wait(time.Second)
				r.c.visit(r.c.hub(), func(cl *client) error { return cl.PublishRequest("open.purge", "$JS.API."+purge, nil) })
			}
			return cl.wait(time.Second)
		})
	})
}

func (r *rights) checkSafe() error {
	stored, err := r.c.read(r.c.hub(), "SAFE")
	if err == nil && (len(stored) == 0 || r.c.identify(stored[0].Data) != r.files["SAFE"]) {
		return leaked("a shop has emptied SAFE")
	}
	return err
}
