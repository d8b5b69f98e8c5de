package company

// An activity is one use of the product: its set-up, its clients, and a model of what they were promised.
// Only the script's goroutine calls its methods and verbs, in the order of this list.
type activity interface {
	// verbs lists the steps of the activity. The generator calls it without a company.
	verbs() []verb
	// configure adds to the machines' files and the shops' plans, before any program runs.
	configure(c *company, options args)
	// open creates streams and clients. All shops have applied their plans.
	open()
	// notice reports an event. For a restore or a replacement, the program is about to start.
	notice(e *event)
	// waiting describes work that should be moving by itself, or returns "". The text must change
	// whenever that work makes progress.
	waiting() string
	// finish removes the activity's own obstacles, and brings back the clients that must get messages.
	// The world is sound from now on.
	finish()
	// check returns a [violation] unless the laws hold. It is repeated until work has had time to complete.
	check() error
}

// kind describes an activity. A history has it if it has the step "use-NAME".
type kind struct {
	name    string
	options params
	make    func() activity
}

// kinds is in the order in which activities are set up.
var kinds = []kind{
	salesKind,
	jobsKind,
	bucketsKind,
	copiesKind,
	plantKind,
	statesKind,
	metersKind,
	liveKind,
	domainsKind,
	rightsKind,
	rulesKind,
	loginsKind, // the last two; see generate
	booksKind,
}

func kindNames() (names []string) {
	for _, k := range kinds {
		names = append(names, k.name)
	}
	return names
}
