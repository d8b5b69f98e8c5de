package requests

import (
	"bytes"
	"cmp"
	"encoding/json"

	"petiole/internal/base/subject"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/stream"
)

// originErrors holds the validation errors for the settings of a stream to copy from. Mirrors and
// sources report the same mistakes with different errors.
type originErrors struct {
	consumer, filters, source, destination, overlap *api.Error
	filter                                          string // text for an invalid filter_subject
}

var (
	mirrorErrors = originErrors{
		api.ErrMirrorDurableConsumerCfgInvalid, api.ErrMirrorMultipleFiltersNotAllowed, api.ErrMirrorInvalidSubjectFilter,
		api.ErrMirrorInvalidTransformDestination, api.ErrMirrorOverlappingSubjectFilters,
		"subject filter '{subject}' for the mirror invalid subject",
	}
	sourceErrors = originErrors{
		api.ErrSourceDurableConsumerCfgInvalid, api.ErrSourceMultipleFiltersNotAllowed, api.ErrSourceInvalidSubjectFilter,
		api.ErrSourceInvalidTransformDestination, api.ErrSourceOverlappingSubjectFilters,
		"subject filter '{subject}' for the source: invalid subject",
	}
)

// checkCopy checks a stream's mirror or sources, without looking at other streams.
func checkCopy(cfg *api.StreamConfig) *api.Error {
	check := checkSources
	if cfg.Mirror != nil {
		check = checkMirror
	}
	if refused := check(cfg); refused != nil {
		return refused
	}
	for _, src := range cfg.Origins() {
		switch ext := src.External; {
		case ext == nil:
		case ext.DeliverPrefix != "" && !subject.ValidLiteral(ext.DeliverPrefix):
			return api.ErrStreamInvalidExternalDeliverySubj.With("prefix", ext.DeliverPrefix)
		case ext.APIPrefix != "" && !subject.ValidLiteral(ext.APIPrefix):
			return Invalid("stream external api prefix %q must be a valid subject without wildcards", ext.APIPrefix)
		case ext.APIPrefix == "$JS.API":
			return api.ErrStreamExternalApiOverlap.With("prefix", ext.APIPrefix, "subject", "$JS.API")
		}
	}
	return nil
}

func checkMirror(cfg *api.StreamConfig) *api.Error {
	switch {
	case cfg.FirstSeq > 0:
		return api.ErrMirrorWithFirstSeq
	case len(cfg.Subjects) > 0:
		return api.ErrMirrorWithSubjects
	case len(cfg.Sources) > 0:
		return api.ErrMirrorWithSources
	case cfg.AllowMsgCounter:
		return api.ErrMirrorWithCounters
	case cfg.AllowAtomicPublish:
		return api.ErrMirrorWithAtomicPublish
	case cfg.AllowBatchPublish:
		return api.ErrMirrorWithBatchPublish
	case cfg.AllowMsgSchedules:
		return api.ErrMirrorWithMsgSchedules
	}
	if refused := cmp.Or(mirrorErrors.checkConsumer(cfg.Mirror), mirrorErrors.checkSelection(cfg.Mirror)); refused != nil {
		return refused
	}
	switch {
	case cfg.SubjectDeleteMarkerTTL > 0: // a delete marker would use a sequence that belongs to a message of the mirrored stream
		return Invalid("subject delete markers forbidden on mirrors")
	case overlapping(cfg.Mirror, subject.Overlaps):
		return mirrorErrors.overlap
	case !ValidName(cfg.Mirror.Name):
		return api.ErrMirrorInvalidStreamName
	}
	return nil
}

func checkSources(cfg *api.StreamConfig) *api.Error {
	if len(cfg.Sources) > 0 && cfg.AllowMsgSchedules {
		return api.ErrSourceWithMsgSchedules
	}
	keys, consumers := map[string]bool{}, map[string]bool{}
	for _, src := range cfg.Sources {
		if src == nil || !ValidName(src.Name) {
			return api.ErrSourceInvalidStreamName
		}
		key := src.Key()
		if keys[key] {
			return api.ErrSourceDuplicateDetected
		}
		keys[key] = true
		if refused := sourceErrors.checkSelection(src); refused != nil {
			return refused
		}
		if overlapping(src, subject.Subset) {
			return sourceErrors.overlap
		}
		if refused := sourceErrors.checkConsumer(src); refused != nil {
			return refused
		}
		if name, _, _ := src.Identity(); src.Consumer != nil {
			if consumers[name] {
				return api.ErrSourceDurableConsumerDuplicateDetected
			}
			consumers[name] = true
		}
	}
	return nil
}

// checkConsumer validates a mirror or source that reads through an existing consumer. That consumer
// has its own start position and filter, so src must not set them.
func (e *originErrors) checkConsumer(src *api.StreamSource) *api.Error {
	c := src.Consumer
	if c != nil && (!ValidName(c.Name) || !subject.ValidLiteral(c.DeliverSubject) || src.OptStartSeq != 0 || src.OptStartTime != nil || src.FilterSubject != "") {
		return e.consumer
	}
	return nil
}

// checkSelection validates the subject filter and the subject transforms of a mirror or source.
func (e *originErrors) checkSelection(src *api.StreamSource) *api.Error {
	switch {
	case src.FilterSubject == "":
	case len(src.SubjectTransforms) > 0:
		return e.filters
	case !subject.Valid(src.FilterSubject):
		return api.ErrStreamCreate.With("err", e.filter, "subject", src.FilterSubject)
	}
	for _, t := range src.SubjectTransforms {
		if t.Source != "" && !subject.Valid(t.Source) {
			return e.source.With("err", "invalid subject "+t.Source)
		}
		if _, err := stream.NewTransform(t.Source, t.Destination); t.Destination != "" && err != nil {
			return e.destination.With("err", err)
		}
	}
	return nil
}

// overlapping reports whether related returns true for the source filters of any two of src's
// subject transforms.
func overlapping(src *api.StreamSource, related func(a, b string) bool) bool {
	for i, a := range src.SubjectTransforms {
		for k, b := range src.SubjectTransforms {
			if i != k && related(cmp.Or(a.Source, ">"), cmp.Or(b.Source, ">")) {
				return true
			}
		}
	}
	return false
}

// sameMirror reports whether two mirror settings are equal.
func sameMirror(a, b *api.StreamSource) bool {
	x, errX := json.Marshal(a)
	y, errY := json.Marshal(b)
	return errX == nil && errY == nil && bytes.Equal(x, y)
}

// Lookup returns the configuration of another stream of the account, or nil.
type Lookup func(name string) *api.StreamConfig

// checkPedanticMirror rejects a mirror if [CheckOrigins] would silently change its mirror_direct
// setting.
func checkPedanticMirror(cfg *api.StreamConfig, find Lookup) *api.Error {
	if m := cfg.Mirror; m != nil && m.External == nil {
		if other := find(m.Name); other != nil && other.AllowDirect != cfg.MirrorDirect {
			return api.ErrPedantic.With("err", "origin stream has direct get set, mirror has it disabled")
		}
	}
	return nil
}

// CheckOrigins checks a normalized configuration against the streams of the same account that it
// mirrors or sources. These streams need not exist. For a mirror, it sets mirror_direct to the
// mirrored stream's allow_direct.
func CheckOrigins(cfg *api.StreamConfig, find Lookup) *api.Error {
	var subjects []string
	for _, src := range cfg.Origins() {
		other := find(src.Name)
		if src.External != nil || other == nil {
			continue
		}
		if cfg.MaxMsgSize > 0 && cfg.MaxMsgSize < other.MaxMsgSize {
			if cfg.Mirror != nil {
				return api.ErrMirrorMaxMessageSizeTooBig
			}
			return api.ErrSourceMaxMessageSizeTooBig
		}
		subjects = append(subjects, other.Subjects...)
		if cfg.Mirror != nil {
			cfg.MirrorDirect = other.AllowDirect
		}
	}
	for _, src := range cfg.Sources {
		if src.External == nil || src.External.DeliverPrefix == "" {
			continue
		}
		for _, s := range subjects {
			if prefix := src.External.DeliverPrefix; subject.Overlaps(s, prefix+"."+s) {
				return api.ErrStreamExternalDelPrefixOverlaps.With("prefix", prefix, "subject", s)
			}
		}
	}
	if cfg.IsCopy() && (cycles(cfg, find) || sourcesTwice(cfg, find)) {
		return Invalid("detected cycle")
	}
	return nil
}

// sourcesTwice reports whether cfg lists a stream as a source, and later in the list a mirror of
// that stream, so that the same messages would arrive twice. Clients expect the cycle error for
// that, but only if the mirror is listed after the stream.
func sourcesTwice(cfg *api.StreamConfig, find Lookup) bool {
	earlier := map[string]bool{}
	for _, src := range cfg.Sources {
		if src.External != nil {
			continue
		}
		if o := find(src.Name); o != nil && o.Mirror != nil && o.Mirror.External == nil && earlier[o.Mirror.Name] {
			return true
		}
		earlier[src.Name] = true
	}
	return false
}

// cycles reports whether a message of the stream could come back to it through a chain of mirrors
// and sources. Two streams may source each other if their filters keep their messages apart.
func cycles(cfg *api.StreamConfig, find Lookup) bool {
	// A path records that messages of the named stream which match filter can be copied, directly
	// or indirectly, into the stream being checked.
	type path struct{ stream, filter string }
	seen := map[path]bool{}
	for paths := []path{{cfg.Name, ">"}}; len(paths) > 0; paths = paths[1:] {
		from := cfg
		if name := paths[0].stream; name != cfg.Name {
			from = find(name)
			if from == nil {
				continue
			}
		}
		wanted := paths[0].filter
		if from.SubjectTransform != nil {
			wanted = ">"
		}
		for _, src := range from.Origins() {
			for _, filter := range passing(src, wanted) {
				if src.Name == cfg.Name {
					return true
				}
				if p := (path{src.Name, filter}); !seen[p] {
					seen[p], paths = true, append(paths, p)
				}
			}
		}
	}
	return false
}

// passing translates the filter wanted, which applies after src's subject transforms, into filters
// on the stream that src copies. They select the messages that may match wanted once they are
// copied. The filters may select too many messages, but never too few.
func passing(src *api.StreamSource, wanted string) (filters []string) {
	selections := src.SubjectTransforms
	switch {
	case src.External != nil:
		return nil
	case len(selections) == 0:
		selections = []api.SubjectTransform{{Source: src.FilterSubject}}
	}
	for _, t := range selections {
		filter := cmp.Or(t.Source, ">")
		switch mapping, err := stream.NewTransform(filter, t.Destination); {
		case t.Destination != "" && err == nil:
			if mapping.Overlaps(wanted) {
				filters = append(filters, filter)
			}
		case subject.Subset(wanted, filter):
			filters = append(filters, wanted)
		case subject.Overlaps(wanted, filter):
			filters = append(filters, filter)
		}
	}
	return filters
}
