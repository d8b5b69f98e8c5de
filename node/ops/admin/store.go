package admin

import (
	"fmt"
	"time"

	"petiole/internal/base/health"
	"petiole/internal/fleet"
	"petiole/internal/jetstream"
	"petiole/internal/nats/access/accounts"
)

// JetStream summarises the store.
type JetStream struct {
	StoreDir     string        `json:"store_dir"`
	SyncInterval time.Duration `json:"sync_interval_ns"` // time between syncs to disk; 0 means a sync before every acknowledgement
	Streams      []Stream      `json:"streams"`
	OpenStores   int           `json:"open_stores"` // streams whose files are open
	Log          WAL           `json:"log"`
	Written      Written       `json:"written"`
	Damage       Damage        `json:"damage"`
	Space        Space         `json:"space"`
	// Limit names the configured limit that causes messages to be refused although the disk has
	// space.
	Limit string `json:"limit,omitempty"`

	dirError error
}

// Space describes the free space on the store's file system. Sizes are in bytes.
type Space struct {
	Full    bool      `json:"full"` // messages are refused until there is room
	Since   time.Time `json:"since,omitzero"`
	Reason  string    `json:"reason,omitempty"`
	Free    int64     `json:"free"`    // free bytes; -1 if unknown
	Ballast int64     `json:"ballast"` // size of the reserve file that is released when the disk is full; not part of Free
}

// WAL summarises the write-ahead log. Sizes are in bytes, and counters start at zero with the
// program. Records divided by Syncs is the average number of records that shared a sync.
type WAL struct {
	Bytes    int64         `json:"bytes"`
	Budget   int64         `json:"budget"`
	Records  uint64        `json:"records"`
	Batches  uint64        `json:"batches"`
	Written  uint64        `json:"written"`
	Syncs    uint64        `json:"syncs"`
	LastSync time.Duration `json:"last_sync_ns"`
	// Stalled is how long the current disk operation has been blocked. The field Waiting names that
	// operation.
	Stalled time.Duration `json:"stalled_ns,omitempty"`
	Waiting string        `json:"stalled_op,omitempty"`
}

// Written counts the bytes that have been written to the store since its creation, across restarts.
// The last writes of a killed process may be missing.
type Written struct {
	Since    time.Time `json:"since"`
	Messages uint64    `json:"messages"` // bytes of messages in file-backed streams
	Log      uint64    `json:"log"`      // bytes written to the write-ahead log
	Files    uint64    `json:"files"`    // bytes written by checkpoints and compactions
	// Amplification is (Log + Files) / Messages, or 0 if there are no messages.
	Amplification float64 `json:"write_amplification"`
}

// Damage counts what was found damaged on disk since the start.
type Damage struct {
	Repairs     uint64 `json:"repairs"`      // stream files that were repaired
	LostMsgs    uint64 `json:"lost_msgs"`    // messages lost in these repairs, which leave gaps
	Consumers   uint64 `json:"consumers"`    // consumers that were recreated because their state was lost
	Quarantines uint64 `json:"quarantines"`  // streams that could not be repaired
	LostRecords uint64 `json:"lost_records"` // log records that were lost
	Parked      uint64 `json:"parked"`       // damaged files and directories that were moved aside
	Positions   uint64 `json:"positions"`    // positions of exports (how far the hub has acknowledged) that were restored from their spare copies
}

// Stream summarises the durable state of one stream.
type Stream struct {
	// Account owns the stream. It is empty for the global account.
	Account string `json:"account,omitempty"`

	Name  string `json:"name"`
	Msgs  uint64 `json:"msgs"`
	Bytes uint64 `json:"bytes"`
	First uint64 `json:"first_seq"`
	Last  uint64 `json:"last_seq"`

	// State is "" for a stream in service, and "resting" if its account no longer has JetStream. A
	// damaged stream is "repairing", "waiting" (for disk space to repair it) or "quarantined", and
	// has no counts. Reason explains the state.
	State  string `json:"state,omitempty"`
	Reason string `json:"reason,omitempty"`
	// LostMsgs counts the messages that were lost to damage.
	LostMsgs uint64 `json:"lost_msgs,omitempty"`
	// Compressed says that the stream has stored messages with compression on. Versions without
	// compression refuse the store until it is deleted.
	Compressed bool `json:"compressed,omitempty"`
	// CompactionPostponed is the reason why the stream's files, which are mostly unused space, have
	// not been compacted yet.
	CompactionPostponed string `json:"compaction_postponed,omitempty"`
	// Copies describes the stream's mirror or sources. Only its leader reports them.
	Copies []Copy `json:"copies,omitempty"`
	// Problems describes the copies of this stream that do not take its messages.
	Problems []string `json:"problems,omitempty"`
}

// Copy describes the progress of a mirror or a source: how far a stream has copied its origin
// stream.
type Copy struct {
	Kind    string `json:"kind"` // "mirror" or "source"
	Origin  string `json:"origin"`
	Through uint64 `json:"through"` // the last sequence of the origin stream that has been processed
	Lag     uint64 `json:"lag"`     // messages still to be copied, as of the last contact with the origin
	// Skipped counts the origin's messages that were not copied because this stream's settings
	// rejected them, or took them for duplicates.
	Skipped uint64 `json:"skipped,omitempty"`
	// Missed counts the messages that the origin removed before they were copied.
	// Unseen counts further ones that the copy may not have wanted, such as those outside its filter.
	// Copies of buckets count none.
	Missed uint64 `json:"missed,omitempty"`
	Unseen uint64 `json:"unseen,omitempty"`
	// RecentlyMissed is the part of Missed that counts as a trouble. It shows until a day has passed without a miss.
	RecentlyMissed uint64 `json:"recently_missed,omitempty"`
	// PossibleRepeats is how many messages, at most, a source has copied again after a restore of its origin. It shows for a day.
	PossibleRepeats uint64 `json:"possible_repeats,omitempty"`
	// Error says why copying makes no progress. It is empty while copying works.
	Error string `json:"error,omitempty"`
	// Lost is how many messages, at most, a restore of this stream has lost for good. It shows for a day.
	Lost uint64 `json:"lost,omitempty"`

	// These fields do not leave the program.
	MissedAt, RepeatedAt, LostAt time.Time `json:"-"`
	Cause                        error     `json:"-"` // of Error, if that is not for good
	External                     bool      `json:"-"` // the origin is in another account or domain
}

// Label names the stream, with its account if it has one.
func (s *Stream) Label() string { return accounts.Label(s.Account, s.Name) }

// Object identifies the stream in a condition. With an origin it identifies the stream's mirror or source.
func (s *Stream) Object(origin string) health.Object {
	return health.Object{Type: "stream", Account: s.Account, Name: s.Name, Part: origin}
}

// StoreFaults describes only what can put a store or its streams out of service. It lists no working stream.
func StoreFaults(e *jetstream.Engine) *JetStream {
	stall := e.Stats().WAL.Stall
	js := &JetStream{Log: WAL{Stalled: stall.Current, Waiting: stall.Op}, Space: Space(e.Space()), Limit: e.ExceededLimit(), dirError: e.CheckDir()}
	for _, d := range e.OfflineStreams() {
		s := Stream{Name: d.Name, State: "repairing", Reason: d.Reason}
		if d.Account != accounts.Global {
			s.Account = d.Account
		}
		switch {
		case d.Quarantined:
			s.State = "quarantined"
		case d.Waiting:
			s.State = "waiting"
		}
		js.Streams = append(js.Streams, s)
	}
	return js
}

// Conditions lists what is wrong with the store and its streams. js may be nil.
func (js *JetStream) Conditions() (list health.List) {
	if js == nil {
		return nil
	}
	if stalled := js.Log.Stalled.Round(time.Second); js.Log.Stalled > 0 {
		list.Add(health.DiskStalled.New("the disk does not answer, for %s so far (%s): nothing is acknowledged until it does", stalled, js.Log.Waiting).
			Because(fmt.Sprintf("the disk has not answered for %s (%s)", stalled, js.Log.Waiting)))
	}
	if js.dirError != nil {
		list.Add(health.StoreGone.New("%v", js.dirError))
	}
	if js.Space.Full {
		list.Add(health.DiskFull.New("the disk is full, messages are refused until there is room: %s", js.Space.Reason).Because(js.Space.Reason))
	}
	if js.Limit != "" {
		list.Add(health.StoreLimit.New("messages are refused, because streams have reached their limit: raise %s, or delete or purge streams", js.Limit))
	}
	for i := range js.Streams {
		list = append(list, js.Streams[i].conditions()...)
	}
	return list
}

func (s *Stream) conditions() (list health.List) {
	for i := range s.Copies {
		c := &s.Copies[i]
		add := func(found health.Condition) { list.Add(found.Of(s.Object(c.Origin))) }
		if c.Error != "" {
			add(health.CopyFailing.New("stream %s does not copy %s: %s", s.Label(), c.Origin, c.Error))
		}
		if n := c.RecentlyMissed; n > 0 {
			add(health.CopyMissed.New("stream %s %s", s.Label(), fleet.CopyMisses(n, c.Origin)).Occurred(n, c.MissedAt))
		}
		if n := c.PossibleRepeats; n > 0 {
			add(health.CopyRepeats.New("stream %s %s", s.Label(), fleet.CopyRepeats(n, c.Origin)).Occurred(n, c.RepeatedAt))
		}
		if n := c.Lost; n > 0 {
			add(health.CopyLost.New("stream %s was restored, and has lost up to %d messages that %s removed once they were copied: publish them again", s.Label(), n, c.Origin).Occurred(n, c.LostAt))
		}
	}
	for _, text := range s.Problems {
		list.Add(health.StreamUnread.New("stream %s %s", s.Label(), text).Of(s.Object("")))
	}
	switch s.State {
	case "":
	case "resting":
		list.Add(health.StreamResting.New("stream %s rests: %s", s.Label(), s.Reason).Of(s.Object("")))
	default:
		list.Add(health.StreamOffline.New("stream %s is out of service: %s", s.Label(), s.Reason).Of(s.Object("")).Because(s.Reason))
	}
	return list
}
