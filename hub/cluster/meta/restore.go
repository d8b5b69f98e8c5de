package meta

import (
	"petiole/internal/base/subject"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/requests"
)

// PlaceRestore makes the checks of the command Create for a stream that is to be restored from a
// backup. It returns the node that should load the backup: near, if that node suits the stream. The
// loaded stream enters the state through the command Adopt, and Repair then adds its replicas.
func (s *State) PlaceRestore(v View, account string, cfg *api.StreamConfig, limits Limits, near string) (string, *api.Error) {
	if s.Stream(account, cfg.Name) != nil {
		return "", requests.RestoreNameTaken(cfg)
	}
	if err := requests.CheckRestoredOrigins(cfg, s.Configs(account)); err != nil {
		return "", err
	}
	for other := range s.Streams(account) {
		if subject.AnyOverlap(other.Config.Subjects, cfg.Subjects) {
			return "", api.ErrStreamSubjectOverlap
		}
	}
	if err := s.checkLimits(account, cfg, nil, limits); err != nil {
		return "", err
	}
	p := placement{State: s, View: v, config: cfg, near: near}
	nodes, err := p.complete(nil)
	if err != nil {
		return "", err
	}
	if n := s.Node(near); n != nil && p.rule().Preferred == "" && p.objection(n, nil) == "" {
		return near, nil
	}
	return p.leaderFirst(nodes)[0], nil
}
