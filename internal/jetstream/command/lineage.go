package command

import (
	"maps"
	"slices"

	"petiole/internal/base/varint"
)

// MaxRestores is the number of restores that a stream remembers.
const MaxRestores = 64

// Lineage is what a restored or imported stream has inherited from the stream that it continues. It
// never inherits the UID, because one backup may be restored in many places.
type Lineage struct {
	// Identity is the name by which mirrors, sources and imports know the stream. If it is empty,
	// it derives from the UID.
	Identity string
	Restores []Restore // oldest first
	// Consumers has the consumers through which the earlier stream read its origins.
	Consumers []FormerConsumer
	// Recoveries lists when a cluster has continued the stream from one replica, oldest first.
	Recoveries []Recovery
	// Steps has each origin's [CopyPosition.Step] at the latest restore or recovery, by its key.
	Steps map[string]uint64
}

// Recovery is a moment from which a stream has used sequences again, and has kept its UID.
type Recovery struct {
	ID   uint64
	Last uint64 // the last sequence that the stream still had
}

// Restore is a moment from which a stream has used sequences again.
type Restore struct {
	Identity string // by which nats-server knew the stream before; see [Lineage.ForNATS]
	Last     uint64 // the backup's last sequence
	Time     int64
	// UID is that of the stream that was backed up. It is zero if that had another name or account.
	UID [16]byte
}

// FormerConsumer is the consumer of a mirror or a source that has since been restored or imported.
type FormerConsumer struct {
	Key  string // see api.StreamSource.Key
	Name string
	Fate Fate
}

// Fate says what becomes of a [FormerConsumer].
type Fate uint8

const (
	Retire Fate = iota // the stream deletes it once it has its own, if it is idle
	Reuse              // the stream continues with it
	Keep               // the former stream may still need it
)

// Consumer returns the former consumer at an origin, or the zero value.
func (l *Lineage) Consumer(key string) FormerConsumer {
	if i := slices.IndexFunc(l.Consumers, func(c FormerConsumer) bool { return c.Key == key }); i >= 0 {
		return l.Consumers[i]
	}
	return FormerConsumer{}
}

// ForNATS returns the identity for a source of nats-server. own derives from the stream's UID. Such
// a source notices a restore only by a change of identity.
func (l *Lineage) ForNATS(own string) string {
	if l.Identity == "" || len(l.Restores) > 0 {
		return own
	}
	return l.Identity
}

// Shared returns the highest sequence that is certain to mean the same as at the given time.
func (l *Lineage) Shared(at int64) uint64 {
	shared := ^uint64(0)
	for _, r := range l.Restores {
		if r.Time >= at {
			shared = min(shared, r.Last)
		}
	}
	return shared
}

// AppendTo appends the binary form to dst.
func (l *Lineage) AppendTo(dst []byte) []byte {
	dst = appendUints(appendBytes(dst, l.Identity), uint64(len(l.Restores)))
	for _, r := range l.Restores {
		dst = append(appendUints(appendBytes(dst, r.Identity), r.Last, uint64(r.Time)), r.UID[:]...)
	}
	dst = appendUints(dst, uint64(len(l.Consumers)))
	for _, c := range l.Consumers {
		dst = appendUints(appendBytes(appendBytes(dst, c.Key), c.Name), uint64(c.Fate))
	}
	if len(l.Recoveries)+len(l.Steps) == 0 {
		return dst
	}
	dst = appendUints(dst, uint64(len(l.Recoveries)))
	for _, r := range l.Recoveries {
		dst = appendUints(dst, r.ID, r.Last)
	}
	dst = appendUints(dst, uint64(len(l.Steps)))
	for _, key := range slices.Sorted(maps.Keys(l.Steps)) {
		dst = appendUints(appendBytes(dst, key), l.Steps[key])
	}
	return dst
}

// ReadLineage reads what [Lineage.AppendTo] wrote. Nothing may follow that in r.
func ReadLineage(r *varint.Reader) *Lineage {
	l := &Lineage{Identity: r.Text()}
	for range r.Count(3) {
		x := Restore{Identity: r.Text(), Last: r.Uint(), Time: int64(r.Uint())}
		r.Fill(x.UID[:])
		l.Restores = append(l.Restores, x)
	}
	for range r.Count(32) {
		l.Consumers = append(l.Consumers, FormerConsumer{r.Text(), r.Text(), Fate(min(r.Uint(), uint64(Keep)))})
	}
	if r.Len() == 0 {
		return l
	}
	for range r.Count(2) {
		l.Recoveries = append(l.Recoveries, Recovery{r.Uint(), r.Uint()})
	}
	for range r.Count(2) {
		if l.Steps == nil {
			l.Steps = map[string]uint64{}
		}
		key := r.Text()
		l.Steps[key] = r.Uint()
	}
	return l
}
