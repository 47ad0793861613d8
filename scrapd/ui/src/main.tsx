// Starts the dashboard.
import { render } from 'preact';
import { openSession } from './api/session';
import { App } from './shell/app';
import { restoreTheme } from './shell/theme';
import './styles/base.css';
import './styles/shell.css';
import './styles/parts.css';
import './styles/forms.css';
import './styles/overview.css';
import './styles/grain.css';

restoreTheme();
void openSession();
// A link that differs only in its fragment does not load the page again.
addEventListener('hashchange', () => location.hash.startsWith('#code=') && location.reload());
render(<App />, document.getElementById('app') ?? document.body);
