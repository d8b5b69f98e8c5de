package api

import (
	"cmp"
	"encoding/json"
	"maps"
	"slices"
	"strings"
	"time"
)

// HubAPIPrefix is the prefix under which an edge reaches its hub's JetStream API.
const HubAPIPrefix = "$JS.hub.API"

// MetaImport is a metadata key. STREAM.INFO shows it with the value "true" for an import, which is
// an edge's read-only mirror of a hub's stream.
const MetaImport = "petiole.import"

// metaImportOf is a metadata key. It names the hub's stream if an import shows another one as its origin.
const metaImportOf = "petiole.import_of"

// Import marks a mirror as an import: an edge's read-only copy of a hub's stream. It holds the
// limits and other settings of the hub's stream, which the edge only shows to clients. The hub
// enforces them, and the import removes the messages that the hub has removed.
type Import struct {
	Subjects      []string      `json:"subjects,omitempty"`
	MaxMsgs       int64         `json:"max_msgs"`
	MaxBytes      int64         `json:"max_bytes"`
	MaxAge        time.Duration `json:"max_age"`
	MaxMsgsPer    int64         `json:"max_msgs_per_subject"`
	MaxMsgSize    int32         `json:"max_msg_size"`
	Discard       DiscardPolicy `json:"discard"`
	DiscardNewPer bool          `json:"discard_new_per_subject,omitempty"`
	Duplicates    time.Duration `json:"duplicate_window,omitempty"`
	Sealed        bool          `json:"sealed,omitempty"`
	DenyDelete    bool          `json:"deny_delete,omitempty"`
	DenyPurge     bool          `json:"deny_purge,omitempty"`
	AllowRollup   bool          `json:"allow_rollup_hdrs,omitempty"`
	AllowMsgTTL   bool          `json:"allow_msg_ttl,omitempty"`
	MarkerTTL     time.Duration `json:"subject_delete_marker_ttl,omitempty"`
	Counter       bool          `json:"allow_msg_counter,omitempty"`
	Atomic        bool          `json:"allow_atomic,omitempty"`
	Batched       bool          `json:"allow_batched,omitempty"`
	Schedules     bool          `json:"allow_msg_schedules,omitempty"`

	// MirroredBucket is [StreamConfig.MirroredBucket] of the hub's stream.
	MirroredBucket string `json:"mirrored_bucket,omitempty"`
	// Relayed is set if the hub is a site, and its stream an import too.
	Relayed bool `json:"relayed,omitempty"`
	// RenamedFrom is the name of the hub's stream, if the import has another.
	RenamedFrom string `json:"renamed_from,omitempty"`
	// OrdersWithin is how long head office lets the orders wait that pass a site. The site and its edges have it.
	OrdersWithin time.Duration `json:"orders_within,omitempty"`

	Local ImportState `json:"local,omitzero"`
}

// ImportState is what the edge records about its copy. It is part of the stored configuration, so
// that the log orders its changes, and readers need no lock.
type ImportState struct {
	// Identity is that of the import which this one has replaced, if it continues that history.
	Identity string `json:"identity,omitempty"`
	// GaveUp is set once the import has removed its oldest messages to make room. It takes no more
	// batches, and a rebuild replaces it.
	GaveUp bool `json:"gave_up,omitempty"`
	// Protected is the import's `protect`. It is stored, because it must hold while no link runs.
	Protected bool `json:"protected,omitempty"`
	// HadMessages is set if the import has replaced a protected one that had messages.
	HadMessages bool `json:"had_messages,omitempty"`
	// Partial is set while the import has removed old values whose successors have not arrived.
	Partial bool `json:"partial,omitempty"`
	// Damaged is set once the import has lost messages to damage. A rebuild replaces it.
	Damaged bool `json:"damaged,omitempty"`
	// Lost is the number of unprocessed messages that the import has dropped because the hub or
	// the filter no longer had them. LostAt is the time of the last loss, in Unix seconds.
	Lost   uint64 `json:"lost,omitempty"`
	LostAt int64  `json:"lost_at,omitempty"`
	// Repeats is the number of processed messages that the last restore has removed from a hub's stream which may get
	// them again. RepeatsAt is the time of the rebuild, in Unix seconds.
	Repeats   uint64 `json:"repeats,omitempty"`
	RepeatsAt int64  `json:"repeats_at,omitempty"`
	// Filtered describes the part of Lost that the last change of the filter has caused.
	Filtered FilterLoss `json:"filtered,omitzero"`
	// Withheld is the number of older messages that the last rebuild has brought through a new filter, and
	// that a reader had passed.
	Withheld uint64 `json:"withheld,omitempty"`
	// SwitchedAt is the time of the last rebuild, in Unix seconds, if it has withheld messages and its filter was not just wider.
	SwitchedAt int64 `json:"switched_at,omitempty"`
	// LeftAt is when a bucket last changed to another bucket of the hub, in Unix seconds. LeftThrough is the highest
	// sequence that it had before.
	LeftAt      int64  `json:"left_at,omitempty"`
	LeftThrough uint64 `json:"left_through,omitempty"`
	// ReadElsewhere is set once a mirror or a source on another server has read the import. Readers has
	// the names of their consumers, and is empty if they are too many or unknown.
	ReadElsewhere bool     `json:"read_elsewhere,omitempty"`
	Readers       []string `json:"readers,omitempty"`
	// Former has the histories that rebuilds have left, newest first.
	Former []FormerImport `json:"former,omitempty"`
	// Forks has the rebuilds that have left a history of the same identity, oldest first.
	Forks []ImportFork `json:"forks,omitempty"`
	// Superseded has the epochs of the streams that an import of head office's orders has replaced, oldest first. Head
	// office has agreed to each such step, so an edge whose copy is from one of them needs no acceptance at the site.
	Superseded []uint64 `json:"superseded,omitempty"`
	// Approved has the subjects that the hub's stream had when the edge's owner approved its import. Only they take
	// writes. It is nil if the import needs no approval, or if its filter or its name bounds the subjects.
	Approved []string `json:"approved,omitzero"`
	// Chunks has the subjects of the chunks that recent puts of objects may have left behind.
	Chunks []string `json:"chunks,omitempty"`
	// Floors has those of the computer that this one has replaced.
	Floors []Floor `json:"floors,omitempty"`
}

// Floor says that a durable consumer needs no message up to a sequence.
type Floor struct {
	Consumer string `json:"consumer"`
	Seq      uint64 `json:"seq"`
	TakenAt  int64  `json:"taken_at,omitempty"` // when a new consumer has begun after it, in Unix seconds
}

// AddLost counts n lost messages. The count starts again after a day without a loss.
func (s *ImportState) AddLost(n uint64, now time.Time) {
	if now.Sub(time.Unix(s.LostAt, 0)).Abs() > 24*time.Hour {
		s.Lost = 0
	}
	s.Lost, s.LostAt = s.Lost+n, now.Unix()
}

// maxReaders bounds [ImportState.Readers].
const maxReaders = 16

// AddReader records a mirror or a source on another server by the name of its consumer.
func (s *ImportState) AddReader(name string) {
	switch {
	case slices.Contains(s.Readers, name), s.ReadElsewhere && len(s.Readers) == 0:
	case len(s.Readers) == maxReaders:
		s.Readers = nil
	default:
		s.ReadElsewhere, s.Readers = true, append(slices.Clip(s.Readers), name)
	}
}

// RemoveReader undoes AddReader.
func (s *ImportState) RemoveReader(name string) {
	if i := slices.Index(s.Readers, name); i >= 0 {
		s.Readers = slices.Delete(slices.Clone(s.Readers), i, i+1)
		s.ReadElsewhere = len(s.Readers) > 0
	}
}

// FilterLoss describes the unprocessed messages up to the sequence Through that the filter From
// selects, and the filter To does not.
type FilterLoss struct {
	From    string `json:"from"`
	To      string `json:"to"`
	Through uint64 `json:"through"`
	Msgs    uint64 `json:"msgs"`
	Readers int    `json:"readers"` // the import's consumers, mirrors and sources
	Needs   uint64 `json:"needs"`   // like Msgs, but a message counts once for each reader that needs it
}

// ImportFork is a rebuild after which an import has used sequences again.
type ImportFork struct {
	ID     int64  `json:"id"`     // random
	Shared uint64 `json:"shared"` // the last sequence that means the same as before
}

// FormerImport is a history of the hub's stream that a rebuild has left, and how far the import's
// readers had come in it. They continue there if a restore brings the history back.
type FormerImport struct {
	Identity string `json:"identity"` // the import's
	Origin   string `json:"origin"`   // the identity of the hub's stream
	Epochs   []byte `json:"epochs"`   // see command.AppendEpochs
	Through  uint64 `json:"through"`
	// First, FirstTime and LastTime identify the history in a backup that has no epochs.
	First     uint64 `json:"first"`
	FirstTime int64  `json:"first_time"`
	LastTime  int64  `json:"last_time"`
	// Shared is the last sequence up to which the import has this history now.
	Shared    uint64                      `json:"shared,omitempty"`
	Consumers map[string]ConsumerProgress `json:"consumers,omitempty"`
	Sources   map[string]uint64           `json:"sources,omitempty"` // the last sequence that each source on this server had copied
}

// ConsumerProgress says which messages a consumer has finished: all below Next, except for Waiting.
type ConsumerProgress struct {
	Created int64    `json:"created"` // tells the consumer from a later one of its name
	Next    uint64   `json:"next"`
	Waiting []uint64 `json:"waiting,omitempty"` // ascending
}

// Protected reports whether the stream is an import that must not give up messages. One that has begun to
// do so may go on, because its rebuild may need the room.
func (c *StreamConfig) Protected() bool {
	return c.Import != nil && c.Import.Local.Protected && !c.GaveUp()
}

// GaveUp reports whether the stream is an import that has given up messages; see [ImportState].
func (c *StreamConfig) GaveUp() bool { return c.Import != nil && c.Import.Local.GaveUp }

// MayReturn reports whether the stream is an import that has left a history in which the consumer had not finished
// the message with that sequence and timestamp. The consumer gets it again if the history returns.
func (c *StreamConfig) MayReturn(consumer string, seq uint64, timestamp int64) bool {
	return c.Import != nil && slices.ContainsFunc(c.Import.Local.Former, func(f FormerImport) bool {
		_, waits := slices.BinarySearch(f.Consumers[consumer].Waiting, seq)
		return waits && seq > f.Shared && timestamp <= f.LastTime
	})
}

// ImportConfig returns the configuration that an edge stores for its import of a hub's stream. name
// is the import's, and o is the stream's configuration at the hub. filter selects the subjects to
// import, and may be empty.
func ImportConfig(name, filter string, o *StreamConfig) *StreamConfig {
	metadata := WithoutVersions(o.Metadata)
	maps.DeleteFunc(metadata, func(key, _ string) bool { return strings.HasPrefix(key, "petiole.") }) // these metadata keys change how a stream works, so the import must not inherit them
	return &StreamConfig{
		Name: name, Description: o.Description, Metadata: metadata,
		Mirror:       &StreamSource{Name: name, FilterSubject: filter, External: &ExternalStream{APIPrefix: HubAPIPrefix}},
		MaxConsumers: -1, MaxMsgs: -1, MaxBytes: -1, MaxMsgsPer: -1, MaxMsgSize: -1, Replicas: 1,
		AllowDirect: o.AllowDirect, DenyDelete: true, DenyPurge: true,
		Import: &Import{
			Subjects: o.Subjects, MaxMsgs: o.MaxMsgs, MaxBytes: o.MaxBytes, MaxAge: o.MaxAge, MaxMsgsPer: o.MaxMsgsPer,
			MaxMsgSize: o.MaxMsgSize, Discard: o.Discard, DiscardNewPer: o.DiscardNewPer, Duplicates: o.Duplicates,
			Sealed: o.Sealed, DenyDelete: o.DenyDelete, DenyPurge: o.DenyPurge, AllowRollup: o.AllowRollup,
			AllowMsgTTL: o.AllowMsgTTL, MarkerTTL: o.SubjectDeleteMarkerTTL,
			Counter: o.AllowMsgCounter, Atomic: o.AllowAtomicPublish, Batched: o.AllowBatchPublish, Schedules: o.AllowMsgSchedules,
			MirroredBucket: o.MirroredBucket(), Relayed: o.Metadata[MetaImport] != "",
		},
	}
}

// MetaReplicatedImport is a metadata key. It marks the mirror that a clustered site keeps for an import of its plan.
const MetaReplicatedImport = "petiole.replicated_import"

// IsReplicatedImport reports whether the stream is such a mirror.
func (c *StreamConfig) IsReplicatedImport() bool {
	return c.MirrorsHub() && c.Metadata[MetaReplicatedImport] != ""
}

// IsImport reports whether the stream is an import of an edge or of a cluster.
func (c *StreamConfig) IsImport() bool { return c.Import != nil || c.IsReplicatedImport() }

// MirrorsHub reports whether the stream is an import, or another mirror of the domain hub.
func (c *StreamConfig) MirrorsHub() bool {
	return c.Mirror != nil && c.Mirror.External != nil && c.Mirror.External.APIPrefix == HubAPIPrefix
}

// MirroredBucket returns the stream of the key-value bucket whose subjects this bucket has, if it
// mirrors one of another name. Otherwise it returns "".
func (c *StreamConfig) MirroredBucket() string {
	m := c.Mirror
	if m == nil || m.Name == c.Name || !strings.HasPrefix(c.Name, prefixKV) || !strings.HasPrefix(m.Name, prefixKV) ||
		slices.ContainsFunc(m.SubjectTransforms, func(t SubjectTransform) bool { return t.Destination != "" }) {
		return ""
	}
	return m.Name
}

// Shown returns the configuration as clients see it. An import shows the limits of the hub's stream
// that it copies.
func (c *StreamConfig) Shown() StreamConfig {
	s, o := *c, c.Import
	if o == nil {
		return s
	}
	s.Import, s.Metadata = nil, map[string]string{MetaImport: "true"}
	maps.Copy(s.Metadata, c.Metadata)
	s.MaxMsgs, s.MaxBytes, s.MaxAge, s.MaxMsgsPer, s.MaxMsgSize = o.MaxMsgs, o.MaxBytes, o.MaxAge, o.MaxMsgsPer, o.MaxMsgSize
	s.Discard, s.DiscardNewPer, s.Duplicates = o.Discard, o.DiscardNewPer, o.Duplicates
	s.Sealed, s.DenyDelete, s.DenyPurge, s.AllowRollup = o.Sealed, o.DenyDelete, o.DenyPurge, o.AllowRollup
	s.AllowMsgTTL, s.SubjectDeleteMarkerTTL = o.AllowMsgTTL, o.MarkerTTL
	s.AllowMsgCounter, s.AllowAtomicPublish, s.AllowBatchPublish, s.AllowMsgSchedules = o.Counter, o.Atomic, o.Batched, o.Schedules
	if o.RenamedFrom != "" {
		s.Metadata[metaRenamedFrom] = o.RenamedFrom
	}
	if o.MirroredBucket != "" { // clients derive the subjects of keys from this name
		s.Mirror = new(*c.Mirror)
		s.Mirror.Name, s.Metadata[metaImportOf] = o.MirroredBucket, c.Name
	}
	return s
}

// ImportToMirror turns what [StreamConfig.Shown] returns for an import into an ordinary mirror of the
// hub's stream. A renamed bucket becomes an ordinary bucket, because the hub's keys have other subjects.
// It leaves other configurations alone.
func (c *StreamConfig) ImportToMirror() {
	if c.Metadata[MetaImport] != "" && c.Mirror != nil {
		c.Mirror = new(*c.Mirror) // the running stream may share it
		c.Mirror.Name = cmp.Or(c.Metadata[metaRenamedFrom], c.Metadata[metaImportOf], c.Mirror.Name)
		c.AllowMsgCounter, c.AllowAtomicPublish, c.AllowBatchPublish, c.AllowMsgSchedules = false, false, false, false
		c.SubjectDeleteMarkerTTL = 0
		if keys := keyPrefix(c.Name); keys != "" && c.Metadata[metaRenamedFrom] != "" {
			c.Mirror, c.Subjects = nil, []string{keys + ">"}
		}
	}
	delete(c.Metadata, MetaImport)
	delete(c.Metadata, metaImportOf)
	delete(c.Metadata, metaRenamedFrom)
}

// ImportedSubjects returns the subjects that an import holds, or nil for any other stream.
func (c *StreamConfig) ImportedSubjects() []string {
	switch {
	case c.Import == nil:
		return nil
	case c.Mirror.FilterSubject != "":
		return []string{c.Mirror.FilterSubject}
	}
	return c.Import.Subjects
}

// ImportsBucket reports whether the stream is an import of a key-value bucket or an object store.
func (c *StreamConfig) ImportsBucket() bool {
	shown := c.Shown()
	return c.Import != nil && shown.Bucket() != ""
}

// ImportsKeys reports whether the stream is an import in which a new message can replace an old one.
func (c *StreamConfig) ImportsKeys() bool {
	return c.Import != nil && (c.Import.MaxMsgsPer > 0 || c.Import.AllowRollup || c.ImportsBucket())
}

// HeaderExpectedMsgs makes a publish depend on the number of messages that a subject has. Its value
// is that number, a space and the subject. An edge adds it to the description of an object, so that
// an object with a missing chunk never replaces a whole one.
const HeaderExpectedMsgs = "Nats-Expected-Subject-Messages"

// Object is the part of an object's description that names its chunks.
type Object struct {
	NUID    string `json:"nuid"`
	Chunks  uint64 `json:"chunks"`
	Deleted bool   `json:"deleted"`
}

// DescribedObject decodes an object's description. It reports false unless that object has chunks.
func DescribedObject(description []byte) (o Object, ok bool) {
	err := json.Unmarshal(description, &o)
	return o, err == nil && !o.Deleted && o.Chunks > 0
}

const (
	// ImportGaveUp begins each text about messages that an import has given up.
	ImportGaveUp = "the import has given up messages for lack of room"
	// ImportIncomplete says why an import cannot answer a read.
	ImportIncomplete = ImportGaveUp + ", and needs room and the hub's stream to fetch them again: see the edge's status, or read at the hub"
	// ImportDamaged says why a damaged import cannot answer a read.
	ImportDamaged = "the import has lost messages to damage, and fetches them again from the hub: check the edge's disk"
)

// ErrImportDamaged is the error for a read that may concern a message which an import has lost to damage.
var ErrImportDamaged = ErrStreamOfflineReason.With("err", ImportDamaged)

// ErrImportIncomplete is the error for a read of messages that an import has given up.
var ErrImportIncomplete = ErrStreamOfflineReason.With("err", ImportIncomplete)

// ErrImport is the error for a client that tries to change an imported stream at the edge.
var ErrImport = ErrStreamOfflineReason.With("err", "it is an import, which only follows the hub: change the stream at the hub, or the edge's imports")

// ErrFilteredImport is the error for a client that removes messages through an import with a filter.
var ErrFilteredImport = ErrStreamOfflineReason.With("err", "it is an import with a filter, and the request could remove messages that this edge does not see: send it to the hub")

// HeaderExpectedHistory makes a publish depend on the stream's history. An edge adds it to a write that expects a
// sequence. Its value is that of [HeaderNewestCopied], followed by the stream's identity if the edge knows it.
const HeaderExpectedHistory = "Nats-Expected-History"

// ErrOtherHistory is the error for a write or a removal that a client has based on an outdated import.
var ErrOtherHistory = ErrStreamOfflineReason.With("err", "the hub's stream was restored or recreated, and the import does not show that yet; try again later")
