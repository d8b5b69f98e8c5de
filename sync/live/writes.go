package live

import (
	"cmp"
	"encoding/json"
	"strings"

	"petiole/internal/accounts"
	"petiole/internal/broker"
	"petiole/internal/jetstream/api"
	"petiole/internal/plan"
)

// Clients see an imported bucket as a mirror of the hub's bucket, so they send their writes to the
// hub's JetStream API. The link forwards these writes even if the setting hub_api is off. The hub
// checks the edge's rights as for any request.

// bucketWrites returns the subject prefixes on which clients write to the imported buckets.
func bucketWrites(s *plan.Settings) (prefixes []string) {
	for _, im := range s.Imports {
		if bucket, ok := strings.CutPrefix(im.Stream, plan.BucketPrefix); ok {
			prefixes = append(prefixes, api.HubAPIPrefix+".$KV."+bucket+".")
		}
	}
	return prefixes
}

// refusedWrite returns the response to a write that has not reached the hub's bucket.
func refusedWrite(reason string) []byte {
	b, _ := json.Marshal(&api.Response{Error: api.ErrStreamOfflineReason.With("err", reason)}) // cannot fail: only strings and numbers
	return b
}

// handleWrites replaces the broker handlers that answer writes to imported buckets with an error
// while the link cannot forward them to the hub.
func (e *Edge) handleWrites(s *plan.Settings) {
	var subs []*broker.Subscription
	for _, prefix := range bucketWrites(s) {
		account := e.o.Broker.Account().Named(cmp.Or(s.Account, accounts.Global))
		if sub, err := account.Handle(prefix+">", broker.Requests(e.refuseWrite)); err == nil { // the subject is valid, because the import's name was validated
			subs = append(subs, sub)
		}
	}
	e.mu.Lock()
	subs, e.writes = e.writes, subs
	e.mu.Unlock()
	for _, sub := range subs {
		sub.Close()
	}
}

func (e *Edge) refuseWrite(m *broker.Msg) {
	if l := e.Link(); l != nil && l.Why(string(m.Subject)) == "" {
		m.Decline()
		return
	}
	m.Respond(nil, refusedWrite("the bucket is an import, whose writes go to the hub, and the hub cannot be reached; try again later"))
}

// Close removes the edge's handlers from the broker. It does not end a connection.
func (e *Edge) Close() { e.handleWrites(&plan.Settings{}) }
