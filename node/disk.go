package node

import (
	"fmt"
	"slices"
	"strings"

	"petiole/internal/base/escape"
	"petiole/internal/base/health"
	"petiole/internal/jetstream"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/space"
	"petiole/internal/nats/access/accounts"
)

// AdvisedAge is the max_age that a hub advises for its streams. It covers the closing of a month.
const AdvisedAge = "45d"

const (
	// lowPart is the divisor of a disk's size, or of a storage limit, that gives the room below which it is nearly full.
	lowPart = 20
	// ampleForEdge is the free space that is enough on an edge's disk of any size.
	ampleForEdge = 1 << 30
	// ampleForHub is the same for a hub whose streams have less. The largest tested fleet writes it in four days.
	ampleForHub = 16 << 30
)

// lowAtEdge returns the free bytes below which an edge's disk is nearly full.
func lowAtEdge(size int64) int64 { return max(min(size/lowPart, ampleForEdge), space.LowWater) }

// lowAtHub is like lowAtEdge, for a hub whose streams have stored bytes.
func lowAtHub(size, stored int64) int64 {
	ample := max(ampleForHub, stored)
	return max(min(size/lowPart, ample), space.LowWater)
}

// diskProblems warns of a store that will soon be full. The engine finds that only when it writes.
func (n *Node) diskProblems() (list health.List) {
	d := n.Disk()
	if d.Full || d.Free < 0 {
		return nil
	}
	const text = "the disk has only %d MiB free, so messages will soon be refused: make room%s"
	below := func(low int64) bool { return d.Free < low && d.Free+n.Engine.KeptBytes() < low }
	if !n.hooks.StoreGrows {
		if below(lowAtEdge(d.Size)) {
			list.Add(health.DiskLow.New(text, d.Free>>20, ""))
		}
		return list
	}
	if below(lowAtHub(d.Size, int64(n.Engine.Total().Store))) {
		list.Add(health.DiskLow.New(text, d.Free>>20, n.adviseLimit(n.Engine.Streams())))
	}
	return append(list, n.quotaProblems()...)
}

// quotaProblems warns of a hub's max_file and of its accounts' limits, until they refuse messages.
func (n *Node) quotaProblems() (list health.List) {
	check := func(name string, limit int64, used uint64, streams func() []*jetstream.Stream) {
		left := max(limit-int64(used), 0)
		if limit <= 0 || left >= limit/lowPart {
			return
		}
		if all := streams(); left < unreservedBytes(all) {
			list.Add(health.StoreLow.New("only %d MiB are left of %s, so messages will soon be refused: raise that%s", left>>20, name, n.adviseLimit(all)))
		}
	}
	e := n.Engine
	if e.ExceededLimit() == "" {
		check("max_file", n.Config().JetStream.MaxStore, e.Total().Store, e.Streams)
	}
	full := e.FullAccounts()
	for _, account := range e.Accounts() {
		usage := e.Usage(account)
		if usage == nil || account == accounts.Global || slices.Contains(full, account) {
			continue
		}
		streams := func() []*jetstream.Stream { return e.StreamsOf(account) }
		check("the storage limit of account "+account, usage.Limits.MaxStore, usage.Store, streams)
	}
	return list
}

// unreservedBytes returns the size of the streams on disk without max_bytes. The others may fill their part of a limit.
func unreservedBytes(streams []*jetstream.Stream) (sum int64) {
	for _, s := range streams {
		if c := s.SharedConfig(); c.Storage != api.MemoryStorage && c.MaxBytes <= 0 {
			sum += int64(s.State().Bytes)
		}
	}
	return sum
}

// adviseLimit returns the end of an alarm's text, which names the largest stream without a limit. It is "" if there is none.
func (n *Node) adviseLimit(streams []*jetstream.Stream) string {
	var largest *jetstream.Stream
	var size uint64
	for _, s := range streams {
		if bytes := s.State().Bytes; bytes > size && lacksLimit(s.SharedConfig()) {
			largest, size = s, bytes
		}
	}
	if largest == nil {
		return ""
	}
	name, login := largest.Name(), ""
	word := name
	if escape.ShellWord(name) != name || strings.HasPrefix(name, "-") { // a client has chosen it
		name, word = fmt.Sprintf("%q", name), "NAME"
	}
	if account := largest.Account(); account != accounts.Global {
		login = ", as a user of account " + account
	}
	return fmt.Sprintf(". The largest stream without a limit is %s, with %d MiB. To remove its old messages, run `nats -s %s stream edit %s --max-age %s`%s",
		name, size>>20, n.Broker.ClientURL(), word, AdvisedAge, login)
}

// lacksLimit reports whether a stream grows on disk for ever, and max_age suits it. It does not suit buckets,
// orders, and the streams that the program manages.
func lacksLimit(c *api.StreamConfig) bool {
	limited := c.MaxAge > 0 || c.MaxBytes > 0 || c.MaxMsgs > 0 || c.MaxMsgsPer > 0
	managed := c.IsCapture() || c.IsDerived() || c.IsImport() || c.IsMQTT() || c.IsOrders() || c.IsReceipts()
	return c.Storage != api.MemoryStorage && !c.Sealed && !limited && !managed && c.Bucket() == ""
}
