package imports

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"petiole/internal/base/subject"
	"petiole/internal/jetstream/api"
	"petiole/internal/nats/access/accounts"
)

// HiddenSuffix ends the name under which an import is filled. A single log record then gives it its real
// name. The hidden stream is an ordinary one. No API request can refer to it: the suffix contains a dot,
// and a stream's name must be one token of the request's subject.
const HiddenSuffix = ".new"

// Build creates the hidden stream of an import. cfg comes from [api.ImportConfig].
func (ip *Importer) Build(account string, cfg *api.StreamConfig) error {
	if !ip.o.Accounts.Enabled(account) {
		return api.ErrNotEnabledForAccount
	}
	id := accounts.StreamID{Account: account, Name: cfg.Name + HiddenSuffix}
	if err := ip.o.Streams.Remove(id); err != nil && !errors.Is(err, api.ErrStreamNotFound) {
		return err
	}
	ip.o.Changes.Lock()
	defer ip.o.Changes.Unlock()
	old, err := ip.predecessor(account, cfg)
	if err != nil {
		return err
	}
	return ip.o.Streams.Create(id, cfg, old)
}

// Check returns why the hidden import s could not take its real name now, or nil.
func (s *Import) Check() error {
	s.importer.o.Changes.Lock()
	defer s.importer.o.Changes.Unlock()
	_, err := s.importer.predecessor(s.replica.ID.Account, s.replica.Config())
	return err
}

// predecessor returns the stream that a newly built import with the configuration cfg will replace, or nil.
// That is an import, or a site's empty stream of orders. It fails if another of the edge's own streams has the
// same name or overlapping subjects. The caller holds Options.Changes.
func (ip *Importer) predecessor(account string, cfg *api.StreamConfig) (Stream, error) {
	old, offline := ip.o.Streams.Lookup(accounts.StreamID{Account: account, Name: cfg.Name})
	switch {
	case offline != nil:
		return nil, offline
	case old != nil && takesOver(cfg, old):
		return old, checkClosed(old)
	case old != nil && old.Replica().Config().IsOrders():
		return nil, fmt.Errorf("this site's stream %q has its orders, so the import waits: at head office, replace the import by an entry in `orders` without `to`, or remove it", cfg.Name)
	case old != nil && old.Replica().Config().Import == nil:
		return nil, fmt.Errorf("this edge has a stream %q of its own, so the import waits: delete that stream at the edge", cfg.Name)
	case old != nil:
		return old, nil
	}
	for id, taken := range ip.o.Streams.Subjects {
		if s, _ := ip.o.Streams.Lookup(id); s != nil && s.Replica().Config().Metadata[api.MetaExport] != "" {
			continue // an export's stream may come before or after the import
		}
		if id.Account == account && slices.ContainsFunc(taken.Subjects, func(own string) bool { return sharesSubjects(cfg, own) }) {
			return nil, fmt.Errorf("this edge's stream %q has the same subjects, so the import waits: change that stream at the edge, or filter the import", id.Name)
		}
	}
	return nil, nil
}

// sharesSubjects reports whether the hub's stream and the filter of the import cfg both overlap pattern.
func sharesSubjects(cfg *api.StreamConfig, pattern string) bool {
	filter := cmp.Or(cfg.Mirror.FilterSubject, ">")
	return subject.Overlaps(pattern, filter) && slices.ContainsFunc(cfg.Import.Subjects, func(hubs string) bool {
		return subject.Overlaps(hubs, pattern) && subject.Overlaps(hubs, filter)
	})
}
