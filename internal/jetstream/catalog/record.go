package catalog

import (
	"fmt"
	"strconv"
	"strings"

	"petiole/internal/jetstream/api"
	"petiole/storage"
)

// What the meta machine keeps in the meta database.
const (
	Bucket       = "jetstream"
	prefixStream = "stream/" // + group in decimal → JSON of streamRecord
	// The group of the next stream, and after a space those of the streams there
	// are, with commas: "4 2,3". A damaged page that hides a record would else
	// look like a stream that was deleted. Without a space the writer was older.
	keyNextGroup = "next_group"
	// The first of that again: no group's number is given twice, whatever is damaged.
	keyLastGroup = "last_group"
)

func Key(g uint64) string { return prefixStream + strconv.FormatUint(g, 10) }

// Record is what the meta machine knows of a stream.
type Record struct {
	Name    string           `json:"name"`
	Account string           `json:"account,omitempty"` // empty: that which all versions have
	Group   uint64           `json:"group"`
	UID     []byte           `json:"uid"`
	Created int64            `json:"created"` // Unix nanoseconds
	Config  api.StreamConfig `json:"config"`
	// Replicated says that the stream's LSNs are indexes of a replicated log. Salvaged says that a
	// local repair has changed such a replica, which then counts as damaged.
	Replicated bool `json:"replicated,omitempty"`
	Salvaged   bool `json:"salvaged,omitempty"`
	// Sequences held at the last stop, and the position in the log that they
	// are of: where the stream goes on should its files be lost.
	First  uint64 `json:"first,omitempty"`
	Last   uint64 `json:"last,omitempty"`
	LastAt uint64 `json:"last_at,omitempty"`
}

// Consumer is what the meta machine knows of a consumer whose state is in
// its stream's store: what it is created anew with should that be lost.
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
