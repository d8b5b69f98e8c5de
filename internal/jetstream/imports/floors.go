package imports

import (
	"cmp"
	"slices"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/service"
)

// Programs create their durable consumers at each start. On a computer that has replaced another, such a consumer
// would carry out finished commands again. So the hub hands the floors of the former consumers over.

// Floors returns the floors of the import's durable consumers, by name. It omits those that have finished nothing.
func (s *Import) Floors() (floors []api.Floor) {
	s.replica.Lock()
	defer s.replica.Unlock()
	svc := s.stream.ActiveLocked()
	if svc == nil {
		return nil
	}
	for name, r := range s.replica.Consumers.All() {
		if cfg := r.Machine.Config(); cfg.Durable != "" && !cfg.ForDeliverer() && !cfg.ForCopy() {
			floors = append(floors, api.Floor{Consumer: name, Seq: svc.Delivery.MachineLocked(name).Finished()})
		}
	}
	for _, awaited := range s.replica.Config().Import.Local.Floors { // the next computer needs them too
		if awaited.TakenAt == 0 && s.replica.Consumers.Get(awaited.Consumer) == nil {
			floors = append(floors, awaited)
		}
	}
	slices.SortFunc(floors, func(a, b api.Floor) int { return cmp.Compare(a.Consumer, b.Consumer) })
	return slices.DeleteFunc(floors, func(f api.Floor) bool { return f.Seq == 0 })
}

// AddFloors records the floors of a former computer, for the names that have had no consumer here.
func (s *Import) AddFloors(floors []api.Floor) error {
	if len(floors) == 0 {
		return nil
	}
	return s.update(func(cfg *api.StreamConfig) {
		s.replica.Lock()
		defer s.replica.Unlock()
		all := slices.Clone(cfg.Import.Local.Floors)
		for _, f := range floors {
			switch i := slices.IndexFunc(all, func(x api.Floor) bool { return x.Consumer == f.Consumer }); {
			case s.replica.Consumers.Get(f.Consumer) != nil:
			case i < 0:
				all = append(all, api.Floor{Consumer: f.Consumer, Seq: f.Seq})
			case all[i].TakenAt == 0:
				all[i].Seq = f.Seq
			}
		}
		cfg.Import.Local.Floors = all
	})
}

// TakeFloor moves a new consumer that asks for all messages past the floor of its name, once. The caller holds the consumers' lock.
func (s *Import) TakeFloor(svc *service.Service, cfg *api.ConsumerConfig) error {
	floors := slices.Clone(s.replica.Config().Import.Local.Floors)
	i := slices.IndexFunc(floors, func(f api.Floor) bool { return f.Consumer == cfg.Durable && f.TakenAt == 0 })
	if i < 0 {
		return nil
	}
	floors[i].TakenAt = time.Now().Unix()
	if cfg.DeliverPolicy != api.DeliverAll {
		floors[i].Seq = 0
	} else if _, err := svc.Delivery.Reset(cfg.Name, floors[i].Seq+1); err != nil {
		return err
	}
	return s.updateLocked(func(own *api.StreamConfig) { own.Import.Local.Floors = floors })
}
