package launcher

import (
	"io"
	"time"

	"petiole/internal/fleet/release"
)

const (
	// BeatInterval is how often a trial shows its guard that it is alive.
	BeatInterval = 10 * time.Second
	// maxSilence is how long the guard waits for a beat.
	maxSilence = 2 * time.Minute
	hung       = "it hung"
)

// guard reads a trial's beats. It returns why the trial must be killed, or "" when the pipe closes:
// the trial is then confirmed, or has ended.
func guard(pipe io.Reader, trial time.Duration) string {
	limit := time.After(release.TrialLimit(trial))
	for {
		read := make(chan error, 1)
		go func() {
			_, err := pipe.Read(make([]byte, 1))
			read <- err
		}()
		select {
		case err := <-read:
			if err != nil {
				return ""
			}
		case <-time.After(maxSilence):
			return hung
		case <-limit:
			return "it did not finish its trial in time"
		}
	}
}
