// Short names for the generated types of the API.
import type { components } from '../../generated/api';

export type Schemas = components['schemas'];
export type Backup = Schemas['Backup'];
export type BackupSeries = Schemas['BackupSeriesView'];
export type BackupStatus = Schemas['BackupStatus'];
export type Cluster = Schemas['ClusterView'];
export type ClusterEvent = Schemas['Event'];
export type DryRun = Schemas['DryRun'];
export type Failure = Schemas['FailureView'];
export type Finding = Schemas['Finding'];
export type Grain = Schemas['GrainView'];
export type GrainForecast = Schemas['GrainForecastView'];
export type GrainManifest = Schemas['GrainManifest'];
export type Labels = Record<string, string>;
export type Node = Schemas['NodeView'];
export type Operation = Schemas['OperationView'];
export type Orphan = Schemas['OrphanView'];
export type Problem = Schemas['Problem'];
export type Role = Schemas['Role'];
export type Route = Schemas['RouteView'];
export type Source = Schemas['SourceView'];
export type SourceEdit = Schemas['SourceEdit'];
export type Target = Schemas['TargetView'];
export type Token = Schemas['TokenView'];
export type Volume = Schemas['VolumeView'];
/** A grain or a volume. */
export type Stored = Grain | Volume;
