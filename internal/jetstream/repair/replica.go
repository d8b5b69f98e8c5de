package repair

import "petiole/storage"

// SalvageReplica repairs the closed files of a replica whose stream has no other replica left. The
// callback rebuild restores the stream from the repaired files, and may find more damage.
func (r *Repairs) SalvageReplica(d *Stream, rebuild func(*Stream) error) error {
	if err := r.restore(r.o.Ending, d, rebuild); err != nil {
		return err
	}
	if r.stopping(d) {
		return storage.ErrClosed
	}
	r.Report(d.ID(), d.Cause, d.Since, d.Reports)
	return nil
}
