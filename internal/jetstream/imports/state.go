package imports

import (
	"encoding/json"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/proposal"
	"petiole/internal/jetstream/requests"
)

// SetConfig replaces the configuration of an imported stream, except for its [api.ImportState].
// cfg must not change the origin stream or the subject filter. If approved is set, the import keeps its first
// subjects in [api.ImportState.Approved].
func (s *Import) SetConfig(cfg *api.StreamConfig, approved bool) error {
	return s.update(func(own *api.StreamConfig) {
		cfg.Import.Local = own.Import.Local
		switch local := &cfg.Import.Local; {
		case !approved:
			local.Approved = nil
		case local.Approved == nil && !s.replica.Hidden():
			local.Approved = append([]string{}, own.Import.Subjects...)
		}
		*own = *cfg
	})
}

// SetChunks records the subjects of the chunks that puts through the import may have left behind.
func (s *Import) SetChunks(subjects []string) error {
	return s.update(func(cfg *api.StreamConfig) { cfg.Import.Local.Chunks = subjects })
}

// SetPartial records whether the import has removed old values whose successors have not arrived.
func (s *Import) SetPartial(partial bool) error {
	if s.replica.Config().Import.Local.Partial == partial {
		return nil
	}
	return s.update(func(cfg *api.StreamConfig) { cfg.Import.Local.Partial = partial })
}

// SetProtected records the import's `protect`.
func (s *Import) SetProtected(protected bool) error {
	if s.replica.Config().Import.Local.Protected == protected {
		return nil
	}
	return s.update(func(cfg *api.StreamConfig) { cfg.Import.Local.Protected = protected })
}

// update lets change edit a copy of the import's configuration, and stores the result.
func (s *Import) update(change func(*api.StreamConfig)) error {
	s.stream.ConsumersLock().Lock()
	defer s.stream.ConsumersLock().Unlock()
	return s.updateLocked(change)
}

func (s *Import) updateLocked(change func(*api.StreamConfig)) error {
	cfg := *s.replica.Config()
	cfg.Import = new(*cfg.Import)
	change(&cfg)
	if requests.SameConfig(s.replica.Config(), &cfg) {
		return nil
	}
	svc := s.stream.Serving()
	if svc == nil { // after a swap, the record would reach the stream that has replaced s
		return ErrNotSwapped
	}
	b, err := json.Marshal(&cfg)
	if err != nil {
		return err
	}
	return proposal.Err(svc.Propose((&command.SetConfig{JSON: b}).AppendTo(nil)))
}
