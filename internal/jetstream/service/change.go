package service

import (
	"encoding/json"
	"maps"
	"slices"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/consumer"
	"petiole/internal/jetstream/proposal"
	"petiole/internal/jetstream/space"
	"petiole/storage"
)

// Put creates or updates a consumer.
func (d *Delivery) Put(name string, cfg *api.ConsumerConfig, created time.Time) error {
	b, err := json.Marshal(cfg)
	if err != nil {
		return err
	}
	cmd := (&command.ConsumerCreate{Name: name, Created: created.UnixNano(), Config: b}).Append(nil)
	logged := consumer.Logged(cfg, d.r.Config(), d.r.Replicated)
	release, err := d.r.Pin() // creating the consumer reads the store to find its start
	switch {
	case err != nil && logged: // propose the command anyway: the applier opens the file later, or delays the record until it can
		return proposal.Err(d.propose(cmd))
	case err != nil:
		return api.ErrInsufficientResources
	}
	defer release()
	lasts := d.searchAhead(name, cfg)
	if logged {
		// Write the consumer to the log as a snapshot that includes the list of each subject's last
		// message. No replica then has to search for these messages while it applies the record.
		if lasts != nil && lasts.Len() <= maxLoggedLasts {
			if state := d.draft(lasts, name, cfg, created); state != nil {
				cmd = state
			}
		}
		return proposal.Err(d.propose(cmd))
	}
	if !consumer.Kept(cfg, d.r.Config(), d.r.Replicated) {
		return d.change(name, cmd, lasts)
	}
	if state := d.draft(lasts, name, cfg, created); state != nil {
		return proposal.Err(d.propose(state))
	}
	if err := d.change(name, cmd, nil); err != nil {
		return err
	}
	if err := d.LogConsumers(d.r.Config()); err != nil { // the updated configuration may require the consumer's state to be written to the log from now on
		return err
	}
	if d.env.Order.Commit() != nil {
		return proposal.ErrUnknown
	}
	return nil
}

// draft returns a ConsumerState command that creates the consumer from a snapshot. It returns nil
// if a consumer of that name exists.
func (d *Delivery) draft(lasts *consumer.Lasts, name string, cfg *api.ConsumerConfig, created time.Time) []byte {
	d.r.Lock()
	defer d.r.Unlock()
	if d.consumers[name] != nil {
		return nil
	}
	return (&command.ConsumerState{Name: name, State: d.r.Consumers.Draft(lasts, name, cfg, created)}).Append(nil)
}

const (
	// manySubjects is the number of subjects in a stream above which the subjects that match a
	// consumer's filter are searched without holding the lock.
	manySubjects = 4096
	// maxLoggedLasts is the largest number of subjects for which a last-per-subject consumer's list
	// of messages is sure to fit in one log record.
	maxLoggedLasts = 8 << 20
)

// searchAhead does the search for a new consumer's start without the lock, so that other streams do
// not wait. For a last-per-subject consumer that needs it, it returns the list of each subject's last
// message.
func (d *Delivery) searchAhead(name string, cfg *api.ConsumerConfig) *consumer.Lasts {
	switch store := d.r.Store; {
	case store.State().Subjects <= manySubjects || d.consumer(name) != nil:
	case consumer.NeedsLasts(cfg, d.r.Config()):
		return consumer.FindLasts(store, cfg.Filters())
	case cfg.DeliverPolicy == api.DeliverLast:
		store.NumPending(storage.Filter{Patterns: cfg.Filters()}, 0) // called only so that the store caches the subjects that match the filter
	}
	return nil
}

// Delete deletes a consumer. If created is not zero, the consumer's creation time must match.
func (d *Delivery) Delete(name string, created time.Time) error {
	cmd := command.ConsumerDelete{Name: name}
	if !created.IsZero() {
		cmd.Created = created.UnixNano()
	}
	err := d.change(name, cmd.Append(nil), nil)
	if err == nil {
		d.acc.ConsumerAction(api.ConsumerDeleteSubject, d.r.ID.Name, name, api.ActionDeleted)
	}
	return err
}

// Reset moves a consumer to a sequence, and returns the sequence at which it continues.
func (d *Delivery) Reset(name string, to uint64) (uint64, error) {
	c := d.consumer(name)
	if c == nil {
		return 0, api.ErrConsumerNotFound
	}
	d.r.Lock()
	cmd, seq, refused := c.m.Reset(to)
	d.r.Unlock()
	if refused != nil {
		return 0, refused
	}
	if err := d.change(name, cmd, nil); err != nil {
		return 0, err
	}
	d.withConsumer(c, func(time.Time) {})
	return seq, nil
}

// change carries out a consumer command. The command goes through the log if the consumer's state
// is kept there, and is applied directly otherwise.
func (d *Delivery) change(name string, cmd []byte, lasts *consumer.Lasts) error {
	if done, err := d.changeUnlogged(name, cmd, lasts); done {
		return err
	}
	return proposal.Err(d.propose(cmd))
}

// changeUnlogged applies a command immediately, unless the consumer's state is kept in the log. It
// tests that under the lock, because a change of the stream's retention policy can move a
// consumer's state into the log at any time.
func (d *Delivery) changeUnlogged(name string, cmd []byte, lasts *consumer.Lasts) (done bool, err error) {
	d.r.Lock()
	defer d.r.Unlock()
	if d.closed {
		return true, d.refusal
	}
	if c := d.consumers[name]; c != nil && c.m.Durable() {
		return false, nil
	}
	var res proposal.Result
	d.r.Consumers.WithLasts(lasts, func() { res.Result, err = d.applyNow(cmd) })
	return true, proposal.Err(res, err)
}

// LogConsumers starts writing a consumer's state to the log if the stream configuration cfg
// requires that and the state is not written there yet. cfg may be the stream's next configuration.
// The caller must then block consumer changes until cfg is applied.
func (d *Delivery) LogConsumers(cfg *api.StreamConfig) error {
	d.r.Lock()
	defer d.r.Unlock()
	for _, name := range slices.Sorted(maps.Keys(d.consumers)) {
		c := d.consumers[name]
		if d.closed || c.m.Durable() || !consumer.Kept(c.m.Config(), cfg, d.r.Replicated) {
			continue
		}
		rec := (&command.ConsumerState{Name: name, State: c.m.Snapshot()}).Append(nil)
		if err := d.order.ProposeLazy(d.r.Group, nil, rec); space.IsFull(err) {
			return api.ErrInsufficientResources
		} else if err != nil {
			return err
		}
		c.m.Keep()
	}
	return nil
}

// MovedLocked tells the clients with waiting pull requests to repeat them, because a rebuilt stream
// replaces this one.
func (d *Delivery) MovedLocked() {
	for _, c := range d.consumers {
		c.m.Moved()
	}
	d.pub.Flush()
}
