package uplink

import (
	"github.com/nats-io/nkeys"

	"petiole/sync/live"
	"petiole/sync/live/domain"
)

// liveEdge is the edge's service for live subjects, whose messages cross the link without being
// stored.
type liveEdge struct {
	*live.Edge
	stop func() // stops applying changes of the link settings to the service
}

// newLive returns the service for a new link. The links of one device share it, so that its counts
// last until the program ends.
func (u *Uplink) newLive(device nkeys.KeyPair) (liveEdge, error) {
	if e := u.liveService; e != nil && e.Serves(device) {
		return liveEdge{Edge: e}, nil
	}
	u.endLive()
	retained := u.node.Retained()
	if u.cluster() != nil { // the next holder would not know which values have crossed
		retained = nil
	}
	e, err := live.NewEdge(live.EdgeOptions{Broker: u.node.Broker, Device: device, Log: u.node.Log, Serves: u.node.Engine.Serves, Retained: retained, Meta: u.node.Engine.Meta(), Unrecorded: u.unrecorded, Copies: &u.copies.current, MQTTLost: u.node.LostAtLink, MQTTUnsure: u.node.UnsureAtLink})
	u.liveService = e
	return liveEdge{Edge: e}, err
}

// endLive tells the service of the last link, if there was one, that no other follows.
func (u *Uplink) endLive() {
	if u.liveService != nil {
		u.liveService.EndCounting()
	}
}

// findUnrecorded notes which of an edge's push consumers an earlier release may have created for the hub.
func (u *Uplink) findUnrecorded() {
	var err error
	u.unrecorded, err = domain.FindUnrecorded(u.node.Engine.Meta(), u.node.Broker, u.node.Config().LinkSettings())
	if err != nil {
		u.node.Log.Warn("push consumers that you create now may stop when `manage` ends; free disk space, and restart", "err", err)
	}
}

// status describes the edge's live subjects, or returns nil if it has none.
func (e liveEdge) status() *live.Status {
	if st := e.Status(); st.State != live.StateOff {
		return &st
	}
	return nil
}
