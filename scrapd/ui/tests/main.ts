// The browser tests share one cluster, and run in this order. Each file builds on the objects of the earlier ones.
import './first-steps';
import './overview';
import './grains';
import './data';
import './targets';
import './applications';
import './catalogue';
import './routes';
import './proxy';
import './source';
import './names';
import './updates';
import './settings';
import './access';
import './volumes';
import './disks';
import './failures';
