package bridge

import (
	"context"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"

	"petiole/internal/jetstream/mqttsession"
	"petiole/internal/mqtt"
	"petiole/internal/mqtt/packet"
)

// A bridge keeps its few lasting facts as inert subscriptions, its *records*. The session carries them to other nodes
// and into backups. A filter of `in` is a record too, and none begins like these.
const (
	ownRecord      = mqtt.RemoteFilterPrefix + "$own/"
	fieldsRecord   = ownRecord + "fields/"
	audienceRecord = ownRecord + "audience/"
)

// recordOf returns the record of that kind for a text.
func recordOf(kind, text string) string {
	sum := sha256.Sum256([]byte(text))
	return fmt.Sprintf("%s%x", kind, sum[:12])
}

func recordsWith(session mqttsession.Bridge, kind string) []string {
	return slices.DeleteFunc(slices.Clone(session.Filters), func(filter string) bool { return !strings.HasPrefix(filter, kind) })
}

// replaceRecords writes the new records before it removes the former ones.
func (s *splice) replaceRecords(ctx context.Context, had, wanted []string) error {
	without := func(list, other []string) []string {
		return slices.DeleteFunc(slices.Clone(list), func(r string) bool { return slices.Contains(other, r) })
	}
	for _, record := range without(wanted, had) {
		result, err := s.change(ctx, &s.local, packet.Subscribe, record, noRetained)
		if err != nil {
			return err
		}
		if result.Failed() {
			return fmt.Errorf("this server refuses a subscription of the bridge's session with code %v; its log has the cause", result)
		}
	}
	return s.changeAll(ctx, &s.local, packet.Unsubscribe, without(had, wanted), 0)
}
