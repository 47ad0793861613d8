// Switches between light and dark. Without a choice of the user, the system decides.
import { computed, signal } from '@preact/signals';

const KEY = 'scrap-theme';
const system = matchMedia('(prefers-color-scheme: dark)');
const systemIsDark = signal(system.matches);
const choice = signal<string | null>(null);

export const isDark = computed(() => (choice.value ? choice.value === 'dark' : systemIsDark.value));

function choose(theme: string | null): void {
  if (theme) document.documentElement.dataset.theme = theme;
  choice.value = theme;
}

export function restoreTheme(): void {
  system.addEventListener('change', () => (systemIsDark.value = system.matches));
  choose(localStorage.getItem(KEY));
}

export function switchTheme(): void {
  const theme = isDark.value ? 'light' : 'dark';
  localStorage.setItem(KEY, theme);
  choose(theme);
}

/** Returns the present value of a colour variable, for code that draws on a canvas. */
export function colour(variable: string): string {
  const probe = document.body.appendChild(document.createElement('i'));
  probe.style.color = `var(${variable})`;
  const { color } = getComputedStyle(probe);
  probe.remove();
  return color;
}
