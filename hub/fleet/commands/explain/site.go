package explain

import (
	"fmt"

	"petiole/internal/base/subject"
	"petiole/internal/nats/access/accounts"
	"petiole/node/ops/admin"
	"petiole/node/ops/why"
)

// onwardSteps returns a step for each sink, and each export of a site, that takes a stream's message on subj.
// If subj is empty, only exports of the whole stream count.
func (e *Explainer) onwardSteps(account, stream, subj string) []admin.Step {
	steps, exports := e.sinkSteps(account, stream), e.Node.Config().Exports
	for i := range exports {
		x := &exports[i]
		if accounts.Short(x.Account) == accounts.Short(account) && (x.Stream == stream || x.Stream == "" && subj != "" && subject.In(x.SetAmong(exports), subj)) {
			steps = append(steps, admin.Step{To: "export to " + why.HeadOffice, Reached: true, Detail: fmt.Sprintf("from stream %s into its stream %s", stream, x.To)})
		}
	}
	return steps
}
