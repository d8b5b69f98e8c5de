package domain

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"

	"petiole/internal/fleet/plan"
	"petiole/internal/nats/access/accounts"
	"petiole/internal/nats/broker"
	"petiole/storage/metadb"
	"petiole/sync/live/traffic"
)

// Earlier releases have not recorded who has created a push consumer. If it delivers through an entry,
// nothing tells the hub's from the owner's. So at its first start with this version, an edge that the
// hub may have managed lists them all. They stop with `manage`, and the status names them.

// The place of the list in the meta database.
const (
	unrecordedBucket = "live-consumers"
	unrecordedKey    = "unrecorded"
)

// Unrecorded lists the push consumers that an earlier release may have created for the hub.
type Unrecorded []consumerID

// consumerID tells a consumer from a later one of the same name.
type consumerID struct {
	Stream  string `json:"stream"`
	Name    string `json:"name"`
	Created int64  `json:"created"`
}

func (u Unrecorded) has(c broker.PushConsumer) bool {
	return slices.Contains(u, consumerID{c.Stream, c.Name, c.Created})
}

// FindUnrecorded returns the stored list, or makes and stores it. Each edge must call it, also one
// without a hub, when its accounts are loaded and before clients connect. The list is valid despite an error.
func FindUnrecorded(meta traffic.Meta, b *broker.Server, s *plan.Settings) (list Unrecorded, err error) {
	stored := false
	err = meta.ForEach(unrecordedBucket, unrecordedKey, func(_ string, value []byte) error {
		stored = true
		return json.Unmarshal(value, &list)
	})
	if stored && err == nil {
		return list, nil
	}
	list = Unrecorded{}
	withdrawn := slices.ContainsFunc(s.Refused, func(r plan.Refusal) bool { return r.Entry == "manage" })
	if s.Manage || withdrawn || s.PlanUnknown {
		for _, c := range b.Account().Named(cmp.Or(s.Account, accounts.Global)).PushConsumers(">") {
			if c.Origin == "" {
				list = append(list, consumerID{c.Stream, c.Name, c.Created})
			}
		}
	}
	data, _ := json.Marshal(list) // cannot fail: only strings and numbers
	if err := meta.Put(unrecordedBucket, metadb.KV{Key: unrecordedKey, Value: data}); err != nil {
		return list, fmt.Errorf("store the list of an earlier release's push consumers: %w", err)
	}
	return list, nil
}
