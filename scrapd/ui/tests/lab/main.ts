// A household runs its cluster from a phone. No response is replaced, and only the first link comes from a terminal.
// The tests share one lab, and run in this order.
import './set-up';
import './family';
import './outage';
