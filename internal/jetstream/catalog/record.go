package catalog

import (
	"fmt"
	"strconv"
	"strings"

	"petiole/internal/jetstream/api"
	"petiole/storage"
)

// The catalog's bucket and keys in the meta database.
const (
	Bucket       = "jetstream"
	prefixStream = "stream/" // + group in decimal holds a Record as JSON
	// keyNextGroup holds the next group ID, a space, and the comma-separated IDs of the existing
	// streams: "4 2,3". Without the list, a damaged page that hides a record would look like a
	// deleted stream. Older versions wrote no space and no list.
	keyNextGroup = "next_group"
	// keyLastGroup holds the highest group ID used, so that no ID is reused even if keyNextGroup is
	// damaged.
	keyLastGroup = "last_group"
)

func Key(g uint64) string { return prefixStream + strconv.FormatUint(g, 10) }

// Record is a stream's entry in the catalog.
type Record struct {
	Name    string           `json:"name"`
	Account string           `json:"account,omitempty"` // empty for the global account
	Group   uint64           `json:"group"`
	UID     []byte           `json:"uid"`
	Created int64            `json:"created"` // Unix nanoseconds
	Config  api.StreamConfig `json:"config"`
	// Replicated is set if the stream's LSNs are indexes of a replicated log. Salvaged is set if a
	// local repair has changed such a replica, which then counts as damaged.
	Replicated bool `json:"replicated,omitempty"`
	Salvaged   bool `json:"salvaged,omitempty"`
	// First and Last are the stream's sequences at the last clean stop, and LastAt is the LSN of
	// that state. The stream continues from there if its files are lost.
	First  uint64 `json:"first,omitempty"`
	Last   uint64 `json:"last,omitempty"`
	LastAt uint64 `json:"last_at,omitempty"`
}

// version returns the format version under which the record is saved. It locks out older programs
// that would mishandle the stream. A program without mirrors and sources would neither fill the
// stream nor keep an import from expiring. One without accounts would show the stream to all
// clients, and one without replicas would serve it alone.
func (r *Record) version() byte {
	switch {
	case r.Config.IsCopy():
		return 3
	case r.Account != "" || r.Replicated:
		return 2
	}
	return 1
}

// Consumer is the catalog's entry for a consumer whose state is in its stream's store. If that
// state is lost, the consumer is recreated from this entry.
type Consumer struct {
	Config  api.ConsumerConfig `json:"config"`
	Created int64              `json:"created"` // Unix nanoseconds
}

// appendGroups returns the value under keyNextGroup.
func appendGroups(next uint64, groups []uint64) []byte {
	b := append(strconv.AppendUint(nil, next, 10), ' ')
	for i, g := range groups {
		if i > 0 {
			b = append(b, ',')
		}
		b = strconv.AppendUint(b, g, 10)
	}
	return b
}

// parseGroups reads what appendGroups wrote; listed is false for a value
// without a list.
func parseGroups(v string) (next uint64, groups map[uint64]bool, listed bool, err error) {
	head, list, listed := strings.Cut(v, " ")
	if next, err = strconv.ParseUint(head, 10, 64); err != nil {
		return 0, nil, false, err
	}
	groups = map[uint64]bool{}
	if list == "" {
		return next, groups, listed, nil
	}
	for _, f := range strings.Split(list, ",") {
		g, err := strconv.ParseUint(f, 10, 64)
		if err != nil {
			return 0, nil, false, err
		}
		groups[g] = true
	}
	return next, groups, listed, nil
}

func GroupDir(g storage.GroupID) string { return fmt.Sprintf("%016x", uint64(g)) }

func ParseGroupDir(name string) storage.GroupID {
	v, err := strconv.ParseUint(name, 16, 64)
	if err != nil || len(name) != 16 {
		return 0
	}
	return storage.GroupID(v)
}
