package uplink

import (
	"github.com/nats-io/nkeys"

	"petiole/storage/metadb"
	"petiole/sync/live"
	"petiole/sync/live/domain"
	"petiole/sync/live/traffic"
)

// liveEdge is the edge's service for live subjects, whose messages cross the link without being
// stored.
type liveEdge struct {
	*live.Edge
	stop func() // stops applying changes of the link settings to the service
}

// newLive returns the service for a new link. The links of one device share it, so that its counts
// last until the program ends, or the link moves to another node. home is nil outside a cluster.
func (u *Uplink) newLive(device nkeys.KeyPair, home Home) (liveEdge, error) {
	if e := u.liveService; e != nil && e.Serves(device) {
		return liveEdge{Edge: e}, nil
	}
	u.endLive()
	n := u.node
	o := live.EdgeOptions{
		Broker: n.Broker, Device: device, Log: n.Log, Serves: n.Engine.Serves, Retained: n.Retained(), Meta: n.Engine.Meta(),
		Unrecorded: u.unrecorded, Copies: &u.copies.current, MQTTLost: n.LostAtLink, MQTTUnsure: n.UnsureAtLink,
	}
	if home != nil {
		o.Meta, o.SessionLeader = home.LiveRecords(), home.SessionLeader
	} else if u.site != nil {
		o.Meta = siteRecords{o.Meta}
	}
	e, err := live.NewEdge(o)
	u.liveService = e
	return liveEdge{Edge: e}, err
}

// endLive tells the service of the last link, if there was one, that no other follows.
func (u *Uplink) endLive() {
	if u.liveService != nil {
		u.liveService.EndCounting()
	}
	if u.cluster() != nil { // other holders may follow, so the next service reads their records
		u.liveService = nil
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

// siteRecords keeps the single records of a site's uplink apart from those about its edges, which have the same keys.
type siteRecords struct{ traffic.Meta }

func uplinkBucket(bucket string) string {
	if bucket == traffic.MetaBucket {
		return "live-uplink"
	}
	return bucket
}

func (r siteRecords) ForEach(bucket, prefix string, fn func(string, []byte) error) error {
	return r.Meta.ForEach(uplinkBucket(bucket), prefix, fn)
}

func (r siteRecords) Put(bucket string, kvs ...metadb.KV) error {
	return r.Meta.Put(uplinkBucket(bucket), kvs...)
}
