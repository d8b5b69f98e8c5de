package imports

import (
	"strings"

	"petiole/internal/nats/broker"
	"petiole/node/deliver"
	"petiole/sync/frame"
)

// noStream begins the hub's refusal of a stream that does not exist. No release has a code for that alone.
const noStream = "the hub has no stream "

// noteGrant tells the deliverer of an import where the hub's stream ends.
func (f *edgeFeed) noteGrant(g *grant) error {
	if !f.delivers {
		return nil
	}
	_, link, _ := f.edge.state()
	replaced := link != nil && link.s.Has(frame.FeatureReplaced)
	return f.edge.o.Deliverers.Granted(f.streamID(), deliver.Grant{
		Last:      g.Last,
		Restored:  g.Restored,
		Replaced:  replaced,
		Succeeded: g.Succeeded,
		Away:      deliver.Absence(g.Away),
	})
}

// noteRefusal tells it that the hub lacks the stream, if err says so. It returns err.
func (f *edgeFeed) noteRefusal(err error) error {
	if f.delivers && strings.Contains(err.Error(), noStream) {
		f.edge.o.Deliverers.Absent(f.streamID())
	}
	return err
}

func (f *edgeFeed) streamID() broker.StreamID {
	return broker.StreamID{Account: f.stream.Account(), Name: f.req.Config.Name}
}
