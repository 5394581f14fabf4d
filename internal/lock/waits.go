package lock

// waits has the waiting locks of some work, or of a whole session. The cost of its methods does not grow with their
// number. The zero value is empty.
//
// A call of Once does not count while a load of the same work holds its key. The two run in parallel, because a call from
// within the load is refused. So the call is blocked only if that load is, and the load's own wait stands for it.
type waits struct {
	total   int                   // whether they count or not
	plain   map[*Lock]bool        // the waits other than those of Once
	onces   map[string]*onceCalls // by key
	counted map[*onceCalls]bool   // the entries of onces that have no load
}

// onceCalls are the calls of Once for one key.
type onceCalls struct {
	waiting map[*Lock]bool
	loads   int // how many hold the key; more than one only until a loss is noticed
}

func (w *waits) add(l *Lock) {
	w.total++
	if l.call == CallOnce {
		w.changeOnces(l.Key, func(c *onceCalls) { c.waiting[l] = true })
		return
	}
	if w.plain == nil {
		w.plain = make(map[*Lock]bool)
	}
	w.plain[l] = true
}

// remove takes out l, and reports whether it was there.
func (w *waits) remove(l *Lock) bool {
	switch c := w.onces[l.Key]; {
	case w.plain[l]:
		delete(w.plain, l)
	case c != nil && c.waiting[l]:
		w.changeOnces(l.Key, func(c *onceCalls) { delete(c.waiting, l) })
	default:
		return false
	}
	w.total--
	return true
}

// changeOnces applies a change to the calls of Once for a key.
func (w *waits) changeOnces(key string, change func(*onceCalls)) {
	if w.onces == nil {
		w.onces, w.counted = make(map[string]*onceCalls), make(map[*onceCalls]bool)
	}
	c := w.onces[key]
	if c == nil {
		c = &onceCalls{waiting: make(map[*Lock]bool)}
		w.onces[key] = c
	}
	change(c)
	delete(w.counted, c)
	switch {
	case c.loads > 0:
	case len(c.waiting) > 0:
		w.counted[c] = true
	default:
		delete(w.onces, key)
	}
}

// sole returns the only wait that counts, or nil. w may be nil.
func (w *waits) sole() *Lock {
	if w == nil || len(w.plain)+len(w.counted) != 1 {
		return nil
	}
	waiting := w.plain
	for c := range w.counted {
		waiting = c.waiting
	}
	if len(waiting) == 1 {
		for l := range waiting {
			return l
		}
	}
	return nil
}

// countLoad records in l's session, and in the locks around l, that l has got its key (1) or has ended (-1), if it is a
// call of Once.
func (l *Lock) countLoad(n int) {
	if l.call != CallOnce {
		return
	}
	change := func(c *onceCalls) { c.loads += n }
	l.session.others.waiting.changeOnces(l.Key, change)
	for outer := range l.enclosing {
		outer.extra.nested.changeOnces(l.Key, change)
	}
}
