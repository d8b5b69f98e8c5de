package node

// chanMutex is a mutex that may be held during a wait, such as for a link to close. Simulated time
// would stand still behind a [sync.Mutex]. Make it with a capacity of one.
type chanMutex chan struct{}

func (m chanMutex) Lock()   { m <- struct{}{} }
func (m chanMutex) Unlock() { <-m }
