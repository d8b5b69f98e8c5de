package catalog

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"petiole/internal/jetstream/command"
	"petiole/internal/nats/access/accounts"
	"petiole/storage"
	"petiole/storage/metadb"
)

// DecodeConfig sets the configuration from the JSON in a log record.
func (r *Record) DecodeConfig(b []byte) error {
	if err := json.Unmarshal(b, &r.Config); err != nil {
		return fmt.Errorf("%w: configuration of stream %q: %v", command.ErrMalformed, r.Name, err)
	}
	return nil
}

// Contents is the catalog as read from the meta database.
type Contents struct {
	Records []Record
	Next    uint64      // the group ID for the next stream; 0 in a new database
	used    uint64      // the highest group ID known to have been used
	Applied storage.LSN // the LSN of the last stream creation or deletion that the database reflects
	Deleted []uint64    // the group IDs of deleted streams whose directories may still exist
	erasure string      // the value of keyErasure: which logs may still contain erased messages of removed streams
	// consumers holds the consumers' records, by their stream's group ID and their name.
	consumers map[uint64]map[string]*Consumer
	Missing   map[uint64]bool // the group IDs of streams that exist, but whose catalog records are lost
	Damage    []error
	Adopt     bool // set if the catalog may lack any stream, so that recovery must look for streams in the directories
}

// Read reads the catalog from the meta database. It lists damaged entries in Damage, and fails only
// if the file as a whole is unreadable.
func Read(meta *metadb.DB) (*Contents, error) {
	c := &Contents{consumers: map[uint64]map[string]*Consumer{}, Missing: map[uint64]bool{}}
	bad := func(key string, err error) {
		c.Damage = append(c.Damage, fmt.Errorf("%s in %s: %w", key, meta.Path(), err))
	}
	values := map[string][]byte{}
	err := meta.ForEachIntact(Bucket, "", func(key string, value []byte) error {
		values[key] = value
		return nil
	}, bad)
	if err != nil {
		return nil, err
	}
	listed, hasList := map[uint64]bool{}, false
	if b, ok := values[keyNextGroup]; ok {
		if c.Next, listed, hasList, err = parseGroups(string(b)); err != nil {
			bad(keyNextGroup, fmt.Errorf("%w: %q", storage.ErrCorrupt, b))
		}
	} else if len(values) > 0 && len(c.Damage) == 0 {
		bad(keyNextGroup, fmt.Errorf("%w: it is missing", storage.ErrCorrupt))
	}
	// Ignore an unreadable value: this key is only a backup of keyNextGroup.
	if last, err := strconv.ParseUint(string(values[keyLastGroup]), 10, 64); err == nil {
		c.used = last
	}
	c.erasure = string(values[keyErasure])
	if b, ok := values[keyMetaApplied]; ok {
		n, err := strconv.ParseUint(string(b), 10, 64)
		if err != nil {
			bad(keyMetaApplied, fmt.Errorf("%w: %q", storage.ErrCorrupt, b))
		}
		c.Applied = storage.LSN(n)
	}
	for _, key := range slices.Sorted(maps.Keys(values)) {
		value := values[key]
		switch {
		case strings.HasPrefix(key, prefixDeleted):
			if g, err := strconv.ParseUint(strings.TrimPrefix(key, prefixDeleted), 10, 64); err == nil {
				c.Deleted = append(c.Deleted, g)
			}
		case strings.HasPrefix(key, prefixConsumerRecord):
			group, name, _ := strings.Cut(strings.TrimPrefix(key, prefixConsumerRecord), "/")
			g, err := strconv.ParseUint(group, 10, 64)
			r := new(Consumer)
			if err != nil || json.Unmarshal(value, r) != nil {
				break // ignore the unreadable consumer record: it is needed only if the consumer's stream is damaged too
			}
			if c.consumers[g] == nil {
				c.consumers[g] = map[string]*Consumer{}
			}
			c.consumers[g][name] = r
		case strings.HasPrefix(key, prefixStream):
			var r Record
			if err := json.Unmarshal(value, &r); err != nil || len(r.UID) != 16 || key != Key(r.Group) {
				bad(key, fmt.Errorf("%w: the record is invalid", storage.ErrCorrupt))
				break
			}
			if hasList && !listed[r.Group] {
				bad(key, fmt.Errorf("%w: stream %q, group %d, is not in the list of streams", storage.ErrCorrupt, r.Name, r.Group))
				break
			}
			c.Records = append(c.Records, r)
			c.Next = max(c.Next, r.Group+1)
			delete(listed, r.Group)
		}
	}
	for group := range listed {
		c.Missing[group] = true
		bad(Key(group), fmt.Errorf("%w: the record of the stream of group %d is lost", storage.ErrCorrupt, group))
	}
	return c, nil
}

// Stream summarizes a stream's entry in the meta database.
type Stream struct {
	Name   string // "ACCOUNT/NAME", or just the name in the global account
	Group  storage.GroupID
	Memory bool   // the messages are in memory only
	Dir    string // the stream's directory, relative to the store directory
	// Replicated is set if the stream's LSNs are Raft indexes, not positions in the local log.
	Replicated bool
	Compressed bool // see [Compressed]
	Orders     bool // at a hub: it has orders, its own or head office's
}

// CompressedBucket marks the streams that have stored messages with compression on. It has an empty
// value under the name of each one's directory.
const CompressedBucket = "compressed"

// Compressed reports whether the stream with group ID g has a mark in [CompressedBucket].
func Compressed(meta *metadb.DB, g storage.GroupID) bool {
	_, err := meta.Get(CompressedBucket, GroupDir(g))
	return err == nil
}

// Streams lists the streams of a stopped store. It fails with storage.ErrCorrupt if any part of the
// catalog is damaged.
func Streams(meta *metadb.DB) ([]Stream, error) {
	c, err := Read(meta)
	if err != nil {
		return nil, fmt.Errorf("read the list of streams: %w", err)
	}
	if len(c.Damage) > 0 {
		return nil, fmt.Errorf("read the list of streams: %w", errors.Join(c.Damage...))
	}
	var out []Stream
	for _, r := range c.Records {
		g := storage.GroupID(r.Group)
		passesOrders := r.Config.Import != nil && r.Config.Import.OrdersWithin > 0
		out = append(out, Stream{
			Name: r.ID().String(), Group: g, Memory: r.InMemory(), Replicated: r.Replicated,
			Dir: filepath.Join("streams", GroupDir(g)), Compressed: Compressed(meta, g),
			Orders: r.Config.IsOrders() || passesOrders,
		})
	}
	return out, nil
}

// Applied returns the LSN of the last log record that is reflected in the catalog of a stopped
// store.
func Applied(meta *metadb.DB) (storage.LSN, error) {
	c, err := Read(meta)
	if err != nil {
		return 0, fmt.Errorf("read the list of streams: %w", err)
	}
	return c.Applied, nil
}

// Newest keeps only the newest stream of each name in c. The others were deleted, and their
// directories had not been removed yet.
func (c *Contents) Newest() {
	last := map[accounts.StreamID]uint64{}
	for i := range c.Records {
		r := &c.Records[i]
		last[r.ID()] = max(last[r.ID()], r.Group)
	}
	c.Records = slices.DeleteFunc(c.Records, func(r Record) bool { return r.Group < last[r.ID()] })
}
