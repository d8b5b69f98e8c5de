//go:build linux

package main

import (
	"context"
	"fmt"
	"strings"

	"petiole/test/machines/steps"
)

// startedOnce checks that neither service has needed a second start since the boot.
func (s *shop) startedOnce(ctx context.Context) error {
	return s.prints("systemctl show --value -p NRestarts -p ActiveState petiole-{edge,hub}", `^(0\s+active\s+){2}$`)(ctx)
}

// reboot shuts down under load. Both services must end by themselves, and return.
func (s *shop) reboot(ctx context.Context) error {
	const lastLines = "journalctl --boot -1 -n 4 -o cat -u petiole-"
	return steps.Do(ctx,
		s.open, s.underLoad(s.Halt), s.Boot, s.startedOnce,
		s.prints(lastLines+"edge", "Deactivated successfully"),
		s.prints(lastLines+"hub", "Deactivated successfully"),
		s.audit, s.well)
}

// cutUnderLoad cuts the power of a linked shop, which returns during an outage.
func (s *shop) cutUnderLoad(ctx context.Context) error {
	return steps.Do(ctx,
		s.open, s.underLoad(s.cut), s.stopOffice, s.Boot, s.startedOnce,
		s.till.Sell, s.backlogAddsUp, s.startOffice, s.audit, s.well)
}

func (s *shop) backlogAddsUp(ctx context.Context) error {
	var status string
	err := steps.Await(ctx, func(ctx context.Context) (err error) {
		status, err = s.run(ctx, "petiole-edge status")
		return err
	})
	if err != nil {
		return err
	}
	var there, here, behind int
	_, figures, _ := strings.Cut(status, ", hub has ")
	if _, err := fmt.Sscanf(figures, "%d of %d, %d behind", &there, &here, &behind); err != nil || there+behind != here {
		return fmt.Errorf("the export's figures do not add up:\n%s", status)
	}
	return nil
}
