package requests

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode"

	"petiole/internal/base/subject"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/stream"
	"petiole/internal/nats/access/guard"
)

const (
	minAge = 100 * time.Millisecond
)

// MaxReplicas is the highest number of replicas of a stream.
const MaxReplicas = 5

// ValidName reports whether s may name a stream or consumer.
func ValidName(s string) bool {
	return s != "" && !strings.ContainsAny(s, ".*>\\/\"") && !strings.ContainsFunc(s, func(r rune) bool {
		return unicode.IsSpace(r) || unicode.IsControl(r)
	})
}

// Invalid returns an error for an invalid stream configuration.
func Invalid(format string, args ...any) *api.Error {
	return api.ErrStreamInvalidConfig.With("err", fmt.Sprintf(format, args...))
}

// CheckStreamName returns an error if name is not a valid stream name.
func CheckStreamName(name string) *api.Error {
	if !ValidName(name) {
		return Invalid("stream name is required and can not contain '.', '*', '>', '\\', '/'")
	}
	if len(name) > api.MaxNameLen {
		return Invalid("stream name is too long, maximum allowed is %d", api.MaxNameLen)
	}
	return nil
}

// Normalize validates a client's configuration and returns a copy with all defaults filled in. It
// does not look at other streams. The error texts match nats-server's.
func Normalize(in *api.StreamConfig) (*api.StreamConfig, *api.Error) { return normalize(in, 1) }

// NormalizeClustered is [Normalize] for a cluster: it accepts up to [MaxReplicas] replicas.
func NormalizeClustered(in *api.StreamConfig) (*api.StreamConfig, *api.Error) {
	return normalize(in, MaxReplicas)
}

func normalize(in *api.StreamConfig, replicas int) (*api.StreamConfig, *api.Error) {
	cfg := *in
	if refused := CheckStreamName(cfg.Name); refused != nil {
		return nil, refused
	}
	if len(cfg.Description) > api.MaxDescriptionLen {
		return nil, Invalid("stream description is too long, maximum allowed is %d", api.MaxDescriptionLen)
	}
	if p := cfg.Placement; p != nil && p.Cluster == "" && len(p.Tags) == 0 && p.Preferred == "" {
		cfg.Placement = nil
	}
	cfg.Metadata = api.WithoutVersions(cfg.Metadata)
	size := 0
	for k, v := range cfg.Metadata {
		size += len(k) + len(v)
	}
	if size > api.MaxMetadataLen {
		return nil, Invalid("stream metadata exceeds maximum size of %d bytes", api.MaxMetadataLen)
	}
	switch {
	case cfg.Replicas < 0:
		return nil, api.ErrReplicasCountCannotBeNegative
	case cfg.Replicas > MaxReplicas:
		return nil, Invalid("maximum replicas is %d", MaxReplicas)
	case cfg.Replicas > replicas:
		return nil, api.ErrStreamReplicasNotSupported
	}
	cfg.Replicas = max(cfg.Replicas, 1)
	for _, limit := range []*int64{&cfg.MaxMsgs, &cfg.MaxMsgsPer, &cfg.MaxBytes} {
		if *limit <= 0 {
			*limit = -1
		}
	}
	if cfg.FirstSeq > stream.MaxFirstSeq {
		return nil, Invalid("first sequence must not be above %d", uint64(stream.MaxFirstSeq))
	}
	if cfg.MaxMsgSize <= 0 {
		cfg.MaxMsgSize = -1
	}
	if cfg.MaxConsumers <= 0 {
		cfg.MaxConsumers = -1
	}
	if e := normalizeTimes(&cfg); e != nil {
		return nil, e
	}
	if cfg.DenyPurge && cfg.AllowRollup {
		return nil, Invalid("roll-ups require the purge permission")
	}
	if e := checkCounter(&cfg); e != nil {
		return nil, e
	}
	if cfg.DiscardNewPer {
		if cfg.Discard != api.DiscardNew {
			return nil, Invalid("discard new per subject requires discard new policy to be set")
		}
		if cfg.MaxMsgsPer <= 0 {
			return nil, Invalid("discard new per subject requires max msgs per subject > 0")
		}
	}
	if e := cmp.Or(normalizeSchedules(&cfg), checkCopy(&cfg)); e != nil {
		return nil, e
	}
	if cfg.Import != nil {
		return nil, api.Unsupported("creating or changing an import through the API")
	}
	filledByServer := cfg.IsMQTT() || cfg.IsDerived() || cfg.IsReceipts() || cfg.Metadata[api.MetaIngest] == "true"
	if len(cfg.Subjects) == 0 && !cfg.IsCopy() && !filledByServer {
		cfg.Subjects = []string{cfg.Name}
	}
	if e := checkSubjects(&cfg); e != nil {
		return nil, e
	}
	if e := checkTransforms(&cfg); e != nil {
		return nil, e
	}
	return &cfg, nil
}

// CheckPedantic rejects values that Normalize would silently correct. It applies only to requests
// in pedantic mode.
func CheckPedantic(cfg *api.StreamConfig, find Lookup) *api.Error {
	for _, limit := range []struct {
		value int64
		key   string
	}{
		{cfg.MaxMsgs, "max_msgs"},
		{cfg.MaxMsgsPer, "max_msgs_per_subject"},
		{cfg.MaxBytes, "max_bytes"},
		{int64(cfg.MaxMsgSize), "max_msg_size"},
		{int64(cfg.MaxConsumers), "max_consumers"},
	} {
		if limit.value < -1 {
			return api.ErrPedantic.With("err", limit.key+" must be set to -1")
		}
	}
	r := cfg.RePublish
	switch {
	case cfg.Duplicates == 0 && !cfg.IsCopy() && cfg.MaxAge > 0 && cfg.MaxAge < api.DefaultDuplicates:
		return api.ErrPedantic.With("err", "duplicate window cannot be bigger than max age")
	case cfg.SubjectDeleteMarkerTTL > 0 && !cfg.AllowMsgTTL:
		return Invalid("subject delete marker cannot be set if message TTLs are disabled")
	case cfg.SubjectDeleteMarkerTTL > 0 && !cfg.AllowRollup:
		return Invalid("subject delete marker cannot be set if roll-ups are disabled")
	case cfg.AllowMsgSchedules && !cfg.AllowRollup && cfg.Discard != api.DiscardNew:
		return Invalid("message scheduling cannot be set if roll-ups are disabled")
	case r != nil && r.Source == "":
		return api.ErrPedantic.With("err", "republish source can not be empty")
	case r != nil && republishesMapped(cfg, r):
		return api.ErrPedantic.With("err", "implicit republish based on subject transform")
	}
	return checkPedanticMirror(cfg, find)
}

// republishesMapped reports whether the republish setting r implicitly uses the stream's subject
// transform. That is the case if r maps ">" to ">", and the stream has a single subject, which is
// also the source of the transform.
func republishesMapped(cfg *api.StreamConfig, r *api.RePublish) bool {
	t := cfg.SubjectTransform
	return r.Source == ">" && r.Destination == ">" && t != nil && len(cfg.Subjects) == 1 && t.Source == cfg.Subjects[0]
}

func normalizeTimes(cfg *api.StreamConfig) *api.Error {
	switch {
	case cfg.MaxAge < 0:
		return Invalid("max age can not be negative")
	case cfg.MaxAge != 0 && cfg.MaxAge < minAge:
		return Invalid("max age needs to be >= 100ms")
	}
	if cfg.Duplicates == 0 && !cfg.IsCopy() {
		cfg.Duplicates = api.DefaultDuplicates
		if cfg.MaxAge != 0 && cfg.MaxAge < cfg.Duplicates {
			cfg.Duplicates = cfg.MaxAge
		}
	}
	switch {
	case cfg.Duplicates < 0:
		return Invalid("duplicates window can not be negative")
	case cfg.MaxAge != 0 && cfg.Duplicates > cfg.MaxAge:
		return Invalid("duplicates window can not be larger then max age")
	case cfg.Duplicates > 0 && cfg.Duplicates < minAge:
		return Invalid("duplicates window needs to be >= 100ms")
	}
	if cfg.PersistMode == api.PersistAsync {
		switch {
		case cfg.Storage != api.FileStorage:
			return Invalid("async persist mode is only supported on file storage")
		case cfg.Replicas > 1:
			return Invalid("async persist mode is not supported on replicated streams")
		case cfg.AllowAtomicPublish:
			return Invalid("async persist mode is not supported with atomic batch publish")
		}
	}
	switch {
	case cfg.SubjectDeleteMarkerTTL < 0:
		return Invalid("subject delete marker TTL must not be negative")
	case cfg.SubjectDeleteMarkerTTL > 0 && cfg.SubjectDeleteMarkerTTL < time.Second:
		return Invalid("subject delete marker TTL must be at least 1 second")
	case cfg.SubjectDeleteMarkerTTL > 0:
		cfg.AllowMsgTTL = true
		if !cfg.AllowRollup {
			cfg.AllowRollup, cfg.DenyPurge = true, false
		}
	}
	return nil
}

// checkCounter checks the settings of a counter stream.
func checkCounter(cfg *api.StreamConfig) *api.Error {
	switch {
	case !cfg.AllowMsgCounter:
	case cfg.Discard == api.DiscardNew && !cfg.Sealed: // sealing sets discard new
		return Invalid("counter stream cannot use discard new")
	case cfg.AllowMsgTTL:
		return Invalid("counter stream cannot use message TTLs")
	case cfg.AllowMsgSchedules:
		return Invalid("counter stream cannot use message schedules")
	case cfg.Retention != api.LimitsPolicy:
		return Invalid("counter stream can only use limits retention")
	}
	return nil
}

// normalizeSchedules checks the settings of a stream with schedules, and allows the rollups by which
// a schedule replaces its predecessor.
func normalizeSchedules(cfg *api.StreamConfig) *api.Error {
	switch {
	case !cfg.AllowMsgSchedules, cfg.Sealed:
	case cfg.Discard == api.DiscardNew:
		return Invalid("message scheduling cannot use discard new")
	case !cfg.AllowRollup:
		cfg.AllowRollup, cfg.DenyPurge = true, false
	}
	return nil
}

func checkSubjects(cfg *api.StreamConfig) *api.Error {
	set := subject.Set{SkipsInternal: cfg.IsCapture()}
	for i, subj := range cfg.Subjects {
		if !subject.Valid(subj) {
			return Invalid("invalid subject")
		}
		for _, other := range cfg.Subjects[i+1:] {
			if subject.Overlaps(subj, other) && set.Part(subj).Overlaps(set.Part(other)) {
				return Invalid("subject %q overlaps with %q", subj, other)
			}
		}
		if cfg.NoAck || set.Part(subj).Yields() {
			continue
		}
		if subj == ">" {
			return Invalid("capturing all subjects requires no-ack to be true")
		}
		for _, space := range guard.JetStreamSpaces {
			if subject.Overlaps(subj, space) && !subject.Subset(subj, "$JS.EVENT.>") {
				return Invalid("subjects that overlap with jetstream api require no-ack to be true")
			}
		}
		if subject.Overlaps(subj, "$SYS.>") && !subject.Subset(subj, "$SYS.ACCOUNT.>") {
			return Invalid("subjects that overlap with system api require no-ack to be true")
		}
	}
	return nil
}

// checkTransforms checks the subject transform and republishing.
func checkTransforms(cfg *api.StreamConfig) *api.Error {
	if t := cfg.SubjectTransform; t != nil {
		if t.Source != "" && !subject.Valid(t.Source) {
			return api.ErrStreamTransformInvalidSource.With("err", "invalid subject "+t.Source)
		}
		if _, err := stream.NewTransform(t.Source, t.Destination); err != nil {
			return api.ErrStreamTransformInvalidDestination.With("err", err)
		}
	}
	if cfg.RePublish == nil {
		return nil
	}
	r := *cfg.RePublish
	if r.Source == "" {
		r.Source = ">"
	}
	if republishesMapped(cfg, &r) {
		r.Source, r.Destination = cfg.SubjectTransform.Destination, cfg.SubjectTransform.Destination
	}
	cfg.RePublish = &r
	t, err := stream.NewTransform(r.Source, r.Destination)
	if err != nil {
		return Invalid("stream configuration for republish with transform from '%s' to '%s' not valid", r.Source, r.Destination)
	}
	if slices.ContainsFunc(cfg.Subjects, t.Overlaps) {
		return Invalid("stream configuration for republish destination forms a cycle")
	}
	return nil
}

// CheckUpdate rejects a configuration change that is not allowed. If the stream is sealed, it also
// adjusts cfg so that no message can be removed.
func CheckUpdate(old, cfg *api.StreamConfig) *api.Error {
	switch {
	case cfg.Name != old.Name:
		return Invalid("stream configuration name must match original")
	case cfg.Storage != old.Storage:
		return Invalid("stream configuration update can not change storage type")
	case cfg.Retention != old.Retention && (old.Retention == api.WorkQueuePolicy || cfg.Retention == api.WorkQueuePolicy):
		return Invalid("stream configuration update can not change retention policy to/from workqueue")
	case !cfg.Sealed && old.Sealed:
		return Invalid("stream configuration update can not unseal a sealed stream")
	case !cfg.DenyDelete && old.DenyDelete:
		return Invalid("stream configuration update can not cancel deny message deletes")
	case !cfg.DenyPurge && old.DenyPurge:
		return Invalid("stream configuration update can not cancel deny purge")
	case cfg.Mirror != nil && !sameMirror(cfg.Mirror, old.Mirror): // removing the mirror setting is allowed, and turns the mirror into an ordinary stream
		return api.ErrStreamMirrorNotUpdatable
	case old.AllowMsgTTL && !cfg.AllowMsgTTL:
		return Invalid("message TTL status can not be disabled")
	case old.AllowMsgCounter != cfg.AllowMsgCounter:
		return Invalid("stream configuration update can not change message counter setting")
	case old.AllowMsgSchedules && !cfg.AllowMsgSchedules:
		return Invalid("message schedules can not be disabled")
	case old.PersistMode != cfg.PersistMode:
		return Invalid("stream configuration update can not change persist mode")
	}
	if refused := old.CheckOrdersUpdate(cfg); refused != nil {
		return refused
	}
	if cfg.Sealed {
		cfg.MaxAge = 0
		cfg.Discard = api.DiscardNew
		cfg.DenyDelete, cfg.DenyPurge = true, true
		cfg.AllowRollup = false
	}
	return nil
}

// SameConfig reports whether two normalized configurations are equivalent. a is the stored one. The
// version keys in its metadata, such as "_nats.ver", are ignored, because older versions stored
// them when clients sent them back.
func SameConfig(a, b *api.StreamConfig) bool {
	stored := *a
	stored.Metadata = api.WithoutVersions(a.Metadata)
	a = &stored
	x, errX := json.Marshal(a)
	y, errY := json.Marshal(b)
	return errX == nil && errY == nil && bytes.Equal(x, y)
}
