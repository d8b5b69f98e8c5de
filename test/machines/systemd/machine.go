//go:build linux

package main

import (
	"context"
	"fmt"
	"strings"
	"time"

	"petiole/test/machines/guest"
	"petiole/test/machines/steps"
)

// machine makes actions of a guest's commands. Each want is a regular expression.
type machine struct {
	*guest.Guest
	marked string // the guest's time at the last mark
}

func (m *machine) run(ctx context.Context, script string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, steps.Patience)
	defer cancel()
	return m.Run(ctx, "export NATS_TIMEOUT=2m\n"+script)
}

// sh runs a script that must succeed.
func (m *machine) sh(script string) steps.Action { return m.prints(script, "") }

// prints runs a script that must succeed and print want.
func (m *machine) prints(script, want string) steps.Action {
	return func(ctx context.Context) error {
		out, err := m.run(ctx, script)
		if err != nil {
			return err
		}
		return steps.Match(script, out, want)
	}
}

// await repeats a script until it succeeds and prints want.
func (m *machine) await(script, want string) steps.Action {
	return steps.Eventually(m.prints(script, want))
}

// mark makes logs ignore what the journal has so far.
func (m *machine) mark(ctx context.Context) error {
	now, err := m.run(ctx, "date +@%s.%6N")
	m.marked = strings.TrimSpace(now)
	return err
}

// logs waits for a line in a service's journal.
func (m *machine) logs(role, want string) steps.Action {
	return func(ctx context.Context) error {
		const follow = "grep -m 1 -E %q < <(exec journalctl --follow --no-tail -o cat -u petiole-%s --since %s 2>&1); kill $! || true"
		return m.sh(fmt.Sprintf(follow, want, role, m.marked))(ctx)
	}
}

// override adds lines to a service's unit, as systemctl edit does.
func (m *machine) override(role, lines string) steps.Action {
	dir := "/etc/systemd/system/petiole-" + role + ".service.d"
	return m.sh(fmt.Sprintf("mkdir -p %s; printf %q >>%[1]s/override.conf; sync; systemctl daemon-reload", dir, lines))
}

func (m *machine) cut(context.Context) error {
	m.CutPower()
	return nil
}

// withJournal adds the end of the services' journal to an error.
func (m *machine) withJournal(ctx context.Context, err error) error {
	if err == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Minute)
	defer cancel()
	journal, _ := m.Run(ctx, "journalctl -n 60 -u 'petiole-*'; sync") // the guest may be off
	return fmt.Errorf("%w\nthe journal ends with:\n%s", err, journal)
}
