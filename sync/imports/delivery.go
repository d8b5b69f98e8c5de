package imports

import (
	"strings"

	"petiole/internal/nats/access/accounts"
	"petiole/sync/auth"
	"petiole/sync/frame"
)

// Deliverers publish the messages of imports. They learn from the feeds which of those are new.
type Deliverers interface {
	// Granted notes the hub's answer. The import must store no message before Granted has succeeded.
	Granted(accounts.StreamID, DeliveryGrant) error
	// Absent notes that the hub lacks the stream.
	Absent(accounts.StreamID)
}

// DeliveryGrant is the hub's answer to an import that delivers.
type DeliveryGrant struct {
	Last     uint64 // of the hub's stream
	Restored bool   // that stream comes from a snapshot
	Replaced bool   // another computer has taken this one's place
	// Succeeded is when this computer has taken another one's place, in Unix nanoseconds by the hub's clock, or zero.
	Succeeded int64
	Away      auth.Absence
}

// noStream begins the hub's refusal of a stream that does not exist. No release has a code for that alone.
const noStream = "the hub has no stream "

// noteGrant tells the deliverer of an import where the hub's stream ends.
func (f *edgeFeed) noteGrant(g *grant) error {
	if !f.delivers {
		return nil
	}
	_, link, _ := f.edge.state()
	replaced := link != nil && link.s.Has(frame.FeatureReplaced)
	return f.edge.o.Deliverers.Granted(f.streamID(), DeliveryGrant{
		Last:      g.Last,
		Restored:  g.Restored,
		Replaced:  replaced,
		Succeeded: g.Succeeded,
		Away:      g.Away,
	})
}

// noteRefusal tells it that the hub lacks the stream, if err says so. It returns err.
func (f *edgeFeed) noteRefusal(err error) error {
	if f.delivers && strings.Contains(err.Error(), noStream) {
		f.edge.o.Deliverers.Absent(f.streamID())
	}
	return err
}

func (f *edgeFeed) streamID() accounts.StreamID {
	return accounts.StreamID{Account: f.stream.Account(), Name: f.req.Config.Name}
}
