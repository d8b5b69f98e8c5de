package jetstream

import (
	"errors"
	"slices"

	"petiole/internal/broker"
	"petiole/internal/jetstream/requests"
)

// How a request for many messages is answered: beside the client's read loop, and as
// fast as it reads.

// errNoListener ends an answer that nobody listens to any more.
var errNoListener = errors.New("nobody listens to the answer")

// flushBytes is how many octets of an answer leave at a time.
const flushBytes = 64 << 10

// pacedResponse is where an answer of many messages goes.
type pacedResponse struct {
	pub    *broker.Publisher
	queued int // octets since it was last looked whether the client keeps up
}

// many has serve answer a copy of the request on a goroutine of its own. A client that
// has asked for more than a few answers at a time waits for one of them to end. In a cluster the
// caller serves other clients too, so the goroutine waits instead.
func (r *request) many(serve func(*request)) {
	c := *r
	c.reply, c.header, c.data, c.msg = slices.Clone(r.reply), nil, nil, nil
	c.to = &pacedResponse{pub: r.acc.NewPublisher(), queued: flushBytes}
	var client requests.Client
	if r.client != nil {
		client = requests.Client{Server: r.client.Server, ID: r.client.ID}
	}
	answers, shared, octets := r.front.answers, r.clustered(), len(r.data)
	if !answers.Admit(client, octets) {
		r.status(429, "Too Many Requests")
		return
	}
	if !shared {
		answers.Begin(client, octets)
	}
	if !r.front.life.Go(func() {
		if shared {
			answers.Begin(client, octets)
		}
		defer answers.End(client)
		serve(&c)
		c.to.pub.Flush()
	}) && !shared {
		answers.End(client) // the server stops; clients ask elsewhere, or later
	}
}

// await waits until who asked has read enough to get the next message, and reports
// errUnheard if there is nobody.
func (r *request) await() error {
	if r.to.queued < flushBytes {
		return nil
	}
	r.to.queued = 0
	r.to.pub.Flush()
	if !r.to.pub.Await(r.reply, r.front.life.Context().Done()) {
		return errNoListener
	}
	return nil
}
