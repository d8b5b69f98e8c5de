package why

import (
	"fmt"
	"strings"

	"petiole/internal/base/subject"
	"petiole/node/deliver"
	"petiole/node/ops/admin"
)

// DeliverSteps returns the step of a deliverer, if it selects a message that its stream has stored under subj.
func DeliverSteps(d *deliver.Status, subj string) []admin.Step {
	if !subject.AnyOverlap(d.Subjects, []string{subj}) {
		return nil
	}
	as := subj
	if local, ok := strings.CutPrefix(subj, d.Prefix+"."); ok {
		as += " as " + local
	}
	return []admin.Step{{To: "subscribers", Reached: d.Error == "", Detail: fmt.Sprintf("stream %s delivers %s: %s", d.Stream, as, d.Summary)}}
}
